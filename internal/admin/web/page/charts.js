// Small charts as inline SVG, with axes in HTML. Each has a text that says what it shows.

import { el, svgEl, text, sync } from "./dom.js";
import { clock } from "./words.js";

const NS = "http://www.w3.org/2000/svg";
const W = 600, H = 112;

function svg(tag, attrs) {
  const e = document.createElementNS(NS, tag);
  for (const [k, v] of Object.entries(attrs)) e.setAttribute(k, v);
  return e;
}

// nice is the next number above v of which the half is round, too, for the top of a scale.
function nice(v) {
  if (!(v > 0)) return 1;
  const p = 10 ** Math.floor(Math.log10(v));
  return [2, 3, 4, 6, 8, 10].find((m) => m * p > v) * p;
}

const y = (v, top) => (H - (Math.min(v, top) / top) * H).toFixed(1);
const x = (i, n) => ((i / n) * W).toFixed(1);

// line is the path of values, each level over its step; a null interrupts it.
function line(values, top) {
  return values.map((v, i) => (v === null ? "" : `${(values[i - 1] ?? null) === null ? "M" : "L"}${x(i, values.length)} ${y(v, top)}H${x(i + 1, values.length)}`)).join("");
}

function area(upper, lower, top) {
  return line(upper, top) + lower.map((v, i) => `V${y(v, top)}H${x(i, lower.length)}`).reverse().join("") + "Z";
}

function describe(into, label) {
  into.setAttribute("viewBox", `0 0 ${W} ${H}`);
  into.setAttribute("preserveAspectRatio", "none");
  into.setAttribute("role", "img");
  into.setAttribute("aria-label", label);
}

// chart makes an empty one.
export function chart(title) {
  const f = el("figure");
  f.keys = el("span", "keys"); f.values = el("div", "y-axis", el("span"), el("span"), el("span", "", "0")); f.times = el("div", "x-axis"); f.svg = svgEl("chart");
  f.append(el("figcaption", "", el("span", "", title), f.keys), el("div", "plot", f.values, f.svg, f.times));
  return f;
}

// frame puts paths into a chart, with its axes and keys. time has the start and end, the step, the tick of the axis, the
// marks at which a VIP moved, and the gaps: steps that were not reported in full.
function frame(f, time, series, paths, top, format, label) {
  const share = (at) => (at - time.start) / (time.end - time.start);
  const zone = new Date(time.end * 1000).getTimezoneOffset() * 60, ticks = [];
  for (let at = Math.ceil((time.start - zone) / time.tick) * time.tick + zone; at < time.end; at += time.tick) ticks.push(at);
  const upright = (name, at) => svg("line", { class: name, x1: share(at) * W, x2: share(at) * W, y1: 0, y2: H });
  describe(f.svg, label);
  f.svg.replaceChildren(
    ...[...new Set(time.gaps)].map((at) => svg("rect", { class: "gap", x: share(at) * W, width: share(time.start + time.step) * W, y: 0, height: H })),
    svg("line", { class: "grid", x1: 0, x2: W, y1: H / 2, y2: H / 2 }), ...ticks.map((at) => upright("grid", at)),
    ...paths, ...time.marks.map((at) => upright("mark", at)));
  [top, top / 2].forEach((v, i) => text(f.values.children[i], format(v)));
  sync(f.times, ticks, (at) => at, (at) => el("span", "", clock(at * 1000).slice(0, 5)), (e, at) => { e.style.left = `${share(at) * 100}%`; });
  const keys = [...series, ...(time.marks.length ? [{ name: "a VIP moved", color: "mark" }] : []), ...(time.gaps.length ? [{ name: "not all reported", color: "gap" }] : [])];
  sync(f.keys, keys, (k) => `${k.name} ${k.color}`, (k) => el("span", "key", el("i", k.color), k.name), () => {});
}

// stacked draws series one upon the other, and over them a line of errors.
export function stacked(f, time, series, errors, format, label) {
  let sum = errors.values.map(() => 0);
  const bands = series.map((s) => {
    const lower = sum;
    sum = sum.map((v, i) => v + s.values[i]);
    return { lower, upper: sum, color: s.color };
  });
  const top = nice(Math.max(...sum, ...errors.values, 1));
  const paths = bands.map((b) => svg("path", { class: `area ${b.color}`, d: area(b.upper, b.lower, top) }));
  if (errors.values.some((v) => v > 0)) paths.push(svg("path", { class: `line ${errors.color}`, d: line(errors.values, top) }));
  frame(f, time, [...series, errors], paths, top, format, label);
}

// lines draws series on one scale.
export function lines(f, time, series, format, label) {
  const top = nice(Math.max(...series.flatMap((s) => s.values), 1000));
  frame(f, time, series, series.map((s) => svg("path", { class: `line ${s.color}`, d: line(s.values, top) })), top, format, label);
}

// spark is a line of bars without a scale, for a table's cell.
export function spark(into, values, label) {
  describe(into, label);
  into.replaceChildren(svg("path", { class: "area", d: area(values, values.map(() => 0), nice(Math.max(...values, 1))) }));
}
