// What happened, newest first. The balancers note each step; the page shows one event for one thing that was done.

import { el, sync } from "./dom.js";
import { later, clock, counted, what } from "./words.js";

const shown = 60;
const together = 15e3; // ms within which entries belong to one reload or start, or tell of the same event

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

// firstCheck says whether an entry only notes that a new backend waits for its first check, or that an agent has
// joined. The result of that check follows.
function firstCheck(e, all) {
  const checked = (name) => all.some((o) => o.kind === "backend" && o.subject.split(":")[0] === name && o.seq > e.seq && near(o, e));
  return e.kind === "backend" ? !e.from && e.to === "down" && checked(e.subject.split(":")[0]) : e.kind === "member" && e.to === "alive" && checked(e.subject);
}

// partOfStart says whether an entry is one that every start has, if it comes soon after one.
function partOfStart(e, all) {
  switch (e.kind) {
    case "state": return e.reason === "started";
    case "process": return e.to !== "ended" && (!e.from || e.from === "warming up") && !/restarts so far [1-9]/.test(e.detail ?? "");
    case "member": return e.to === "alive";
    case "backend": return e.to === "up" && !all.some((o) => o.kind === "backend" && o.subject === e.subject && o.from === "up" && o.seq < e.seq && near(o, e));
  }
  return false;
}

// startsOf returns the times at which a balancer was started. The last start may have left its newest entries.
function startsOf(v) {
  const all = (v.newest ?? []).filter((e) => e.kind === "state" && e.reason === "started").map((e) => e.time);
  const since = v.status?.since;
  return since && !all.some((time) => near({ time }, { time: since })) ? [since, ...all] : all;
}

// eventsOf returns the entries of one balancer without the steps of commands and reloads, and each start as one event.
function eventsOf(v) {
  const entries = v.newest ?? [], reloads = entries.filter((e) => e.kind === "reload");
  const who = (r) => entries.findLast((e) => e.kind === "order" && e.subject === "reload" && e.seq < r.seq && near(r, e))?.who;
  const events = [], starts = new Map(), times = startsOf(v);
  for (const e of entries.filter((e) => !answered(e, entries) && !partOfReload(e, reloads) && !firstCheck(e, entries))) {
    const time = partOfStart(e, entries) && times.findLast((time) => later(e.time, time) > -2000 && near(e, { time }));
    if (!time) {
      events.push({ ...e, nodes: [e.node], who: e.kind === "reload" ? who(e) : e.who });
      continue;
    }
    const key = times.find((first) => Math.abs(later(first, time)) < 2000); // each group notes the start
    if (!starts.has(key)) starts.set(key, { kind: "start", time: key, node: e.node, nodes: [e.node], seq: e.seq, up: 0 });
    const start = starts.get(key);
    if (e.kind === "backend") start.detail = `${counted(++start.up, "backend")} came up`;
  }
  return [...starts.values(), ...events];
}

// sameEvent says whether two balancers have noted the same thing.
const sameEvent = (a, b) => a.kind === b.kind && a.to === b.to && near(a, b) &&
  (a.kind === "reload" ? a.detail === b.detail : ["member", "backend", "trouble"].includes(a.kind) && a.reason === b.reason && a.subject === b.subject && a.group === b.group);

export function showTimeline(c) {
  const events = [], all = c.nodes.flatMap(eventsOf);
  const joinsAtStart = (e) => e.kind === "member" && e.to === "alive" && all.some((s) => s.kind === "start" && s.node === e.subject && near(s, e));
  for (const e of all.filter((e) => !joinsAtStart(e)).sort((a, b) => later(b.time, a.time) || a.node.localeCompare(b.node) || b.seq - a.seq)) {
    const same = events.findLast((o) => sameEvent(o, e) && !o.nodes.includes(e.node));
    if (same) same.nodes.push(e.node);
    else events.push(e);
  }
  const move = events.find((e) => e.kind === "state" && e.to === "active"); // the last one stays in view
  sync(document.getElementById("timeline"), events.filter((e, i) => i < shown || e === move), (e) => `${e.nodes} ${e.seq} ${e.up} ${e === move}`, (e) => {
    const [summary, detail] = what(e), t = el("time", "", clock(e.time));
    t.dateTime = e.time;
    t.title = new Date(e.time).toLocaleString();
    return el("li", e === move ? "state last-move" : e.kind, t, el("span", "node-name", e.nodes.toSorted().join(", ")), el("span", "kind", e.kind), el("span", "what", summary, " ", el("small", "", detail ?? "")));
  }, () => {});
}
