package importer

import "testing"

func TestThePoolsOfAServerWithoutAPortKeepAClientAtOneHost(t *testing.T) {
	const ftp = "defaults\n mode tcp\n option redispatch\nlisten ftp\n bind :21\n bind :50000-50001\n"
	const strict, checked = "hash_strict = true", " server a 10.0.0.1 check port 2121\n"
	checkMeanings(t, []meaning{
		{ftp + " balance source\n" + checked, []string{strict, `["10.0.0.1:50001 check_port=2121"]`}, nil},
		{ftp + " balance source\n server a 10.0.0.1 check\n", []string{strict, `["10.0.0.1:50001 check_port=21"]`}, nil},
		{ftp + " balance source\n server a 10.0.0.1\n", []string{strict, `["10.0.0.1:50001 nocheck"]`}, []string{"check_port"}},
		{ftp + " balance source\n option tcp-check\n tcp-check connect port 990\n server a 10.0.0.1 check\n", []string{"check.port = 990"}, []string{"check_port"}},
		{ftp + " balance source\n hash-type consistent\n" + checked, nil, []string{strict}},
		{ftp + " balance source\n hash-type consistent\n no option redispatch\n" + checked, []string{strict}, nil},
		{ftp + checked, nil, []string{strict}},
	})
}
