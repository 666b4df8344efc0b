// What happened, newest first. The balancers note each step; the page shows one event for one thing that was done.

import { el, sync } from "./dom.js";
import { later, clock, what } from "./words.js";

const shown = 60;
const together = 15e3; // ms within which entries belong to one reload

const near = (a, b) => Math.abs(later(a.time, b.time)) < together;

// answered says whether an entry only notes that a command began, and its result follows.
const answered = (e, all) => e.kind === "order" && e.to === "asked" &&
  all.some((o) => o.kind === "order" && o.subject === e.subject && o.to !== "asked" && o.seq > e.seq);

// partOfReload says whether an entry is a step of a reload: its command, or the orderly change of the proxy.
function partOfReload(e, reloads) {
  if (e.kind === "order") return e.subject === "reload" && reloads.some((r) => near(r, e));
  if (e.kind !== "process" || e.subject !== "proxy") return false;
  if (e.to === "ended") return e.from === "draining" && reloads.length > 0;
  return reloads.some((r) => r.to === "loaded" && near(r, e));
}

// eventsOf returns the entries of one balancer without the steps of commands and reloads.
function eventsOf(entries) {
  const reloads = entries.filter((e) => e.kind === "reload");
  const who = (r) => entries.findLast((e) => e.kind === "order" && e.subject === "reload" && e.seq < r.seq && near(r, e))?.who;
  return entries.filter((e) => !answered(e, entries) && !partOfReload(e, reloads)).map((e) => ({ ...e, nodes: [e.node], who: e.kind === "reload" ? who(e) : e.who }));
}

export function showTimeline(c) {
  const events = [];
  for (const e of c.nodes.flatMap((v) => eventsOf(v.newest ?? [])).sort((a, b) => later(b.time, a.time) || a.node.localeCompare(b.node) || b.seq - a.seq)) {
    const same = e.kind === "reload" && events.find((o) => o.kind === e.kind && o.to === e.to && o.detail === e.detail && near(o, e) && !o.nodes.includes(e.node));
    if (same) same.nodes.push(e.node);
    else events.push(e);
  }
  sync(document.getElementById("timeline"), events.slice(0, shown), (e) => `${e.nodes} ${e.seq}`, (e) => {
    const [summary, detail] = what(e), t = el("time", "", clock(e.time));
    t.dateTime = e.time;
    t.title = new Date(e.time).toLocaleString();
    return el("li", e.kind, t, el("span", "node-name", e.nodes.toSorted().join(", ")), el("span", "kind", e.kind), el("span", "what", summary, " ", el("small", "", detail ?? "")));
  }, () => {});
}
