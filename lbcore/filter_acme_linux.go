package lbcore

import "github.com/tandem-lb/tandem/lbcore/internal/http1"

// newACMEFilter answers ACME's HTTP-01 challenges: see Proofs.
func newACMEFilter(v *frontendView) filter {
	if v.cfg.Proofs == nil {
		return nil
	}
	return filterFunc(func(x *exchange) step {
		text := v.cfg.Proofs.text(x.req.Target)
		if text == nil {
			return proceed
		}
		x.rec.setTermination(byLocalReply, inRequest, "certificate")
		return x.reply(http1.LocalReply{Status: 200, Type: "application/octet-stream", Body: text})
	})
}
