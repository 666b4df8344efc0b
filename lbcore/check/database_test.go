package check

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
)

func mysqlBytes(payloads ...string) string {
	var b strings.Builder
	for i, p := range payloads {
		_ = writeMySQL(&b, byte(2*i), p)
	}
	return b.String()
}

func postgresBytes(messages ...string) string {
	var b []byte
	for _, m := range messages {
		b = append(binary.BigEndian.AppendUint32(append(b, m[0]), uint32(len(m)+3)), m[1:]...)
	}
	return string(b)
}

const (
	greeting      = "\x0a8.4.0\x00"
	loggedIn      = "\x00\x00\x00\x02\x00\x00\x00"
	denied        = "\xff\x15\x04#28000Access denied"
	switchToSHA2  = "\xfecaching_sha2_password\x00salt"
	authenticated = "R\x00\x00\x00\x00"
)

func TestDatabaseResponses(t *testing.T) {
	mysql, anyUser, postgres := Question{Kind: MySQL, User: "lb"}, Question{Kind: MySQL}, Question{Kind: Postgres}
	for _, tc := range []struct {
		name         string
		q            Question
		answer, want string
	}{
		{"logged in", mysql, mysqlBytes(greeting, loggedIn), ""},
		{"unknown user of MySQL 8.4", anyUser, mysqlBytes(greeting, "\xff\xf4\x05#HY000Plugin is not loaded"), ""},
		{"another plugin", mysql, mysqlBytes(greeting, switchToSHA2, loggedIn), ""},
		{"endless plugins", mysql, mysqlBytes(greeting) + strings.Repeat(mysqlBytes(switchToSHA2), 9), `the login of "lb" does not end`},
		{"denied", mysql, mysqlBytes(greeting, denied), `the login of "lb" failed with MySQL error 1045: Access denied`},
		{"denied, without a user", anyUser, mysqlBytes(greeting, denied), ""},
		{"full, without a user", anyUser, mysqlBytes(greeting, "\xff\x10\x04#08004Too many"), `the login of "tandem-check" failed with MySQL error 1040`},
		{"mail for MySQL", mysql, "220 smtp.example ESMTP\r\n", "the response is not that of a MySQL server"},
		{"a short error", mysql, mysqlBytes("\xff"), "the response is not that of a MySQL server"},
		{"ready", postgres, postgresBytes(authenticated, "Sa\x00b\x00", "ZI"), ""},
		{"full", postgres, postgresBytes(authenticated, "EC53300\x00Mtoo many\x00\x00"), "the server refuses the connection with PostgreSQL error 53300: too many"},
		{"SSH for PostgreSQL", postgres, "SSH-2.0-x\r\n", "the response is not that of a PostgreSQL server"},
		{"only begins with R", postgres, "RFB 003.008\n", "the response is not that of a PostgreSQL server"},
	} {
		wantReason(t, tc.name, probe(t, tc.q, raw(t, tc.answer, true), nil), tc.want)
	}
}

func TestADeniedLoginDiffersFromAServerThatIsUnwell(t *testing.T) {
	for want, errs := range map[bool][]error{
		true:  {mysqlPacket{code: 1045}.refusal(""), mysqlPacket{code: 1130}.refusal(""), mysqlPacket{code: 4151}.refusal(""), postgresMessage{code: "28000"}.refusal()},
		false: {mysqlPacket{code: 1040}.refusal(""), mysqlPacket{code: 1047}.refusal(""), postgresMessage{code: "57P03"}.refusal()},
	} {
		for _, err := range errs {
			if errors.Is(err, ErrDenied) != want {
				t.Errorf("%v: denied is %v, want %v", err, !want, want)
			}
		}
	}
}

// Any bytes: no panic, and exactly the announced length is read, within the bound.
func FuzzMySQLPacket(f *testing.F) {
	for _, s := range []string{greeting, loggedIn, denied, switchToSHA2, "\xff\x69\x04#"} {
		f.Add([]byte(mysqlBytes(s, s)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		p, err := readMySQL(r)
		read := len(b) - r.Len()
		if read > 4+maxMessage || err == nil && (read != 4+int(b[0])+int(b[1])<<8 || !bytes.Contains(b[:read], []byte(p.text))) {
			t.Fatalf("% x: read %d bytes: %+v, %v", b, read, p, err)
		}
	})
}

func FuzzPostgresMessage(f *testing.F) {
	for _, s := range []string{authenticated, "R", "ZI", "EC57P03\x00Mstarting\x00\x00"} {
		f.Add([]byte(postgresBytes(s, s)))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		m, err := readPostgres(r)
		read := len(b) - r.Len()
		if read > 1+maxMessage || err == nil && (read != 1+int(binary.BigEndian.Uint32(b[1:])) || !bytes.Contains(b[:read], []byte(m.text))) {
			t.Fatalf("% x: read %d bytes: %+v, %v", b, read, m, err)
		}
	})
}
