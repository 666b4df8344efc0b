package manual

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/tandem-lb/tandem/internal/test/kit/rig"
)

// mosquitto starts a broker on web1 and one on web2.
func (r *reader) mosquitto() {
	r.programDir("/usr/bin/mosquitto_sub", "mosquitto-clients")
	rig.Write(r.T, r.home+"/mosquitto.conf", "listener 1883\nallow_anonymous true\nuser root\n")
	r.broker("web1")
	r.broker("web2")
}

// broker starts Mosquitto on a host, and waits until it accepts a message.
func (r *reader) broker(host string) {
	r.background(host, "exec "+r.programDir("/usr/sbin/mosquitto", "mosquitto")+"/mosquitto -c mosquitto.conf")
	r.expect(host+"$ mosquitto_pub -t ready -n && echo accepted", "accepted")
}

// aSubscriberMeetsEachFault follows a client through the events that the page names. Its keepalive interval is longer
// than the test, so it reconnects only if it is told that its connection has ended.
func (r *reader) aSubscriberMeetsEachFault() {
	const first, standby = "192.168.42.21", "192.168.42.22"
	r.background("client", "exec stdbuf -oL mosquitto_sub -h 192.168.42.42 -d -k 3600 -c -i listener -q 1 -t news >subscriber.log")
	count := func(text string) int {
		log, _ := os.ReadFile(r.home + "/subscriber.log") // the shell may not have made it yet
		return strings.Count(string(log), text)
	}
	subscribesAfter := func(what string, before int, event func()) {
		event()
		began := time.Now()
		r.Until("the client subscribes after "+what, func() (bool, string) {
			n := count("received SUBACK")
			return n > before, fmt.Sprint(n, " subscriptions")
		})
		r.T.Logf("the client has subscribed %v after %s", time.Since(began).Round(time.Millisecond), what)
	}
	reconnectsAfter := func(what string, event func()) { subscribesAfter(what, count("received SUBACK"), event) }
	publish := func(broker, message string) {
		r.expect("web3$ mosquitto_pub -h "+broker+" -q 1 -t news -m "+message+" && echo accepted", "accepted")
	}
	receives := func(message string) {
		r.Until("the client receives "+message, func() (bool, string) { return count("\n"+message+"\n") > 0, "it does not" })
	}
	subscribesAfter("its start", 0, func() {})

	r.handOver()
	publish(rig.VIP.String(), "handed-over")
	receives("handed-over")
	if n := count("received CONNACK"); n != 1 {
		r.T.Fatalf("the client has connected %d times, although a handover keeps connections", n)
	}

	r.handOver() // back to the balancer that has the connection
	r.file += "[proxy]\ndrain_time = \"3s\"\n"
	r.apply()
	reconnectsAfter("a handover with a short drain", func() { r.Run(r.UntilOwnedBy(""), "handover") })

	active := r.UntilOwnedBy("")
	r.UntilKnown(rig.Other(active), 1) // a balancer can reset only the connections that it knows
	reconnectsAfter("its balancer's power loss", func() {
		r.Power(active, false)
		publish(first, "missed")
	})
	receives("missed")

	reconnectsAfter("its broker's power loss", func() { r.Power("web1", false) })
	publish(standby, "on-the-standby")
	receives("on-the-standby")
	r.expect("client$ mosquitto_sub -h 192.168.42.42 -t greeting -C 1 -W 1", "Timed out")

	r.Power("web1", true)
	r.broker("web1")
	r.expect(r.UntilOwnedBy("")+"$ sudo tandem backends | grep -F "+first+" | grep -cw up", "1")
	publish(rig.VIP.String(), "still-on-the-standby")
	receives("still-on-the-standby")
}
