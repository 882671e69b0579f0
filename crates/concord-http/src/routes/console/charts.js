// Live charts from the metrics of this node. The browser keeps the samples; the node stores none.

import { send, unless } from "./api.js";
import { dim, h, svg, tile } from "./dom.js";
import { bytes, duration, number } from "./format.js";

const KEPT_MS = 5 * 60 * 1e3;
const samples = [];

/// Returns the metrics of a scrape as a map from each name to its series `{labels, value}`.
function parse(text) {
  const metrics = new Map();
  for (const line of text.split("\n")) {
    const [, name, labels = "", value] = /^([a-z_]+)(\{.*\})? ([-+.eE0-9]+)/.exec(line) ?? [];
    if (name) metrics.set(name, [...(metrics.get(name) ?? []), { labels, value: Number(value) }]);
  }
  return metrics;
}

/// Reduces a scrape to the numbers that the charts need.
function summary(metrics) {
  const series = (name) => metrics.get(`concord_${name}`) ?? [];
  const sum = (name) => series(name).reduce((total, { value }) => total + value, 0);
  const buckets = new Map();
  for (const { labels, value } of series("write_seconds_bucket")) {
    const bound = Number(/le="([^"]+)"/.exec(labels)[1].replace("+Inf", "Infinity"));
    buckets.set(bound, (buckets.get(bound) ?? 0) + value);
  }
  const peers = series("raft_peer_lag_entries").map(({ value }) => value);
  return {
    at: Date.now(),
    revision: sum("revision"),
    reads: sum("reads_total"),
    writes: sum("write_seconds_count"),
    writeSeconds: sum("write_seconds_sum"),
    buckets,
    hasPeers: peers.length > 0,
    lag: Math.max(sum("raft_commit_index") - sum("raft_applied_index"), ...peers, 0),
    memory: sum("memory_resident_bytes"),
    memoryLimit: sum("memory_limit_bytes"),
    data: sum("store_data_bytes"),
    dataLimit: sum("store_limit_bytes"),
  };
}

/// Returns how much a counter has grown. After a restart, a node counts from 0.
const growth = (now, before) => Math.max(0, now - before);
const rate = (name) => (now, before) => (growth(now[name], before[name]) * 1e3) / Math.max(1, now.at - before.at);
const perSecond = (value) => `${value < 10 ? value.toFixed(1) : number(Math.round(value))}/s`;
const milliseconds = (seconds) => `${(seconds * 1e3).toFixed(seconds < 0.1 ? 1 : 0)} ms`;

/// Returns the time within which 99 % of the writes between two samples ended.
function slowest(now, before) {
  const writes = growth(now.writes, before.writes);
  const bounds = [...now.buckets.keys()].filter(Number.isFinite).sort((a, b) => a - b);
  return bounds.find((bound) => growth(now.buckets.get(bound), before.buckets.get(bound) ?? 0) >= writes * 0.99) ?? bounds.at(-1);
}

function latency(now, before) {
  return growth(now.writeSeconds, before.writeSeconds) / Math.max(1, growth(now.writes, before.writes));
}

/// A restore can skip more revisions than any cluster writes in a second.
const REVISIONS_A_SECOND_MAX = 1e8;

function revisions(now, before) {
  const value = rate("revision")(now, before);
  return value > REVISIONS_A_SECOND_MAX ? 0 : value;
}

const FIGURES = [
  { name: "Reads on this node", of: rate("reads"), height: 1, show: perSecond },
  { name: "Revisions of the cluster", of: revisions, height: 1, show: perSecond },
  {
    name: "Write latency on this node",
    of: latency,
    height: 1e-3,
    show: (seconds) => (seconds === 0 ? "–" : milliseconds(seconds)),
    note: (now, before) => (now.writes > before.writes ? `on average; 99 % within ${milliseconds(slowest(now, before))}` : "no client writes through this node"),
  },
  {
    name: "Lag",
    of: (now) => now.lag,
    // A lag of a few entries is normal, and must not fill the chart.
    height: 20,
    show: (count) => `${number(count)} ${count === 1 ? "entry" : "entries"}`,
    note: (now) => (now.hasPeers ? "of the slowest member" : "of this node"),
  },
  { name: "Memory of this node", of: (now) => now.memory, show: bytes, limit: (now) => now.memoryLimit },
  { name: "Data", of: (now) => now.data, show: bytes, limit: (now) => now.dataLimit },
];

/// Draws `[time, value]` from zero up to `top`, with the newest on the right.
function chart(points, limit, top, label) {
  const [first, last] = [points[0][0], points.at(-1)[0]];
  const x = (at) => ((at - first) * 100) / Math.max(1, last - first);
  const places = points.map(([at, value]) => `${x(at).toFixed(1)},${(100 - (value / top) * 100).toFixed(1)}`);
  const line = (points.length > 1 ? places : [places[0], places[0].replace(/^[^,]*/, "100")]).join(" ");
  const level = 100 - (limit / top) * 100;
  return svg(
    "svg",
    { class: "chart", viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
    svg("polygon", { points: `0,100 ${line} 100,100` }),
    svg("polyline", { points: line }),
    limit > 0 && svg("polyline", { class: "limit", points: `0,${level} 100,${level}` }),
  );
}

function figure({ name, of, show, note, limit, height = 1 }) {
  const [now, before] = [samples.at(-1), samples.at(-2)];
  if (!before && !limit) return tile(name, dim("…"), svg("svg", { class: "chart" }), h("small", {}, "measuring"));
  const points = before ? samples.slice(1).map((sample, at) => [sample.at, of(sample, samples[at])]) : [[now.at, of(now)]];
  const [value, most] = [points.at(-1)[1], limit?.(now)];
  const peak = Math.max(...points.map(([, each]) => each));
  const usage = limit && (most ? `${((value * 100) / most).toFixed(1)} % of the limit of ${show(most)}` : "no limit is known");
  const text = usage || note?.(now, before) || (peak > 0 ? `peak ${show(peak)}` : "\u00a0");
  const top = Math.max(peak, most ?? 0, height);
  const scale = (...marks) => h("div", { class: "scale" }, marks.map((mark) => h("span", {}, mark)));
  const drawn = chart(points, most, top, `${name}: ${show(value)}, ${text}`);
  return tile(name, show(value), h("small", {}, text), scale(show(top)), drawn, scale("0"));
}

/// Takes a sample, and returns the charts with their heading.
export async function charts(signal) {
  // `concord console` has no metrics.
  const answer = await unless(send("GET", "/metrics", { signal }), "unsupported");
  if (!answer) return [];
  samples.push(summary(parse(await answer.text())));
  while (samples[0].at < Date.now() - KEPT_MS) samples.shift();
  const span = samples.length > 2 && dim(`the last ${duration(samples.at(-1).at - samples[1].at)}`);
  return [h("div", { class: "row spread" }, h("h2", {}, "Activity"), span), h("div", { class: "tiles charts" }, FIGURES.map(figure))];
}
