// Numbers, sizes and times as text.

import { h } from "./dom.js";

export const number = (count) => count.toLocaleString("en");
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
export const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.?]$/.test(text) ? "" : "."}`;

/// Returns the beginning of a text, with a mark if the rest is left out.
export const shortened = (text, most) => (text.length > most ? `${text.slice(0, most)}…` : text);

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export function bytes(size) {
  let [count, unit] = [Number(size), 0];
  while (count >= 1024 && unit < UNITS.length - 1) {
    count /= 1024;
    unit += 1;
  }
  return `${unit === 0 ? Math.round(count) : count.toFixed(1)} ${UNITS[unit]}`;
}

export function duration(millis) {
  const seconds = Math.max(0, Number(millis)) / 1e3;
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return seconds < 48 * 3600 ? `${Math.round(seconds / 3600)} h` : counted(Math.round(seconds / 86_400), "day");
}

/// Returns a time in the zone of the browser with its offset, such as `2026-11-22 00:49:09 -05:00`. The node reads it.
export function stamp(date) {
  const minutes = -date.getTimezoneOffset();
  const offset = `${minutes < 0 ? "-" : "+"}${new Date(Math.abs(minutes) * 60e3).toISOString().slice(11, 16)}`;
  // This locale writes the year first.
  return `${date.toLocaleString("sv")} ${minutes === 0 ? "UTC" : offset}`;
}

/// Adds the offset of the browser to a time that the user typed without one. The node rejects what stays ambiguous.
export function zoned(typed) {
  const text = typed.trim();
  if (!/^\d{4}-\d\d-\d\d[ T]\d\d:\d\d(:\d\d)?$/.test(text)) return text;
  // When the clocks change, a local time can occur twice or never.
  const near = [-60, -30, 0, 30, 60].map((minutes) => new Date(Date.parse(text.replace(" ", "T")) + minutes * 60e3));
  const matches = near.filter((date) => date.toLocaleString("sv").startsWith(text.replace("T", " ")));
  return matches.length === 1 ? stamp(matches[0]) : text;
}

/// Shows a time in the zone of the browser. Its tooltip has the time in UTC.
export function time(millis) {
  const date = new Date(typeof millis === "bigint" ? NaN : (millis ?? NaN));
  if (Number.isNaN(date.getTime())) return "";
  return h("time", { datetime: date.toISOString(), title: date.toISOString() }, stamp(date));
}

/// Shows a time of the past, and how long ago it was.
export function past(millis) {
  return millis ? [time(millis), h("small", {}, `${duration(Date.now() - millis)} ago`)] : "";
}

/// Returns a value of the API as one short line.
export function brief({ value, format }) {
  if (value === undefined) return "";
  return shortened(format === "text" ? value : format === "binary" ? `${value} (Base64)` : JSON.stringify(value), 200);
}
