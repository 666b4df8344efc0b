package lbcore

import "time"

// ruleSlot returns this loop's counters of the rule that the request has matched, or nil if it has matched none.
func (x *exchange) ruleSlot() *ruleSlot {
	if x.rule == nil {
		return nil
	}
	return x.w.slotOf(x.rule)
}

func (w *worker) slotOf(r *matchedRule) *ruleSlot { return r.count.slot(w.slot, len(w.engine.workers)) }

func (x *exchange) countRuleError() {
	if n := x.ruleSlot(); n != nil {
		n.errors.Add(1)
	}
}

func (x *exchange) countRuleLatency(took time.Duration) {
	n := x.ruleSlot()
	if n == nil {
		return
	}
	if x.rule.index < MaxRuleHistograms {
		n.latency.observe(took)
	} else {
		n.timed.Add(1)
		n.time.Add(int64(took))
	}
}

func (x *exchange) countRuleBytes() {
	if n := x.ruleSlot(); n != nil {
		n.bytesIn.Add(x.rec.in)
		n.bytesOut.Add(x.rec.out)
	}
}
