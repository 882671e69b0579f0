// The editor for a value. Each change is kept as a draft, and a write is conditional on the version that was edited.

import { ask, button, form, go, say } from "./actions.js";
import { codeArea } from "./code.js";
import { card, choice, code, field, h, href, notice, put, row } from "./dom.js";
import { drafts } from "./drafts.js";
import { firstError, isJson, pretty } from "./json.js";
import { compare, read, shown, store } from "./value.js";

const EDITED_BYTES = 1 << 20;
/// Browsers need up to a second to show this number of lines, and freeze for longer texts.
const EDITED_LINES = 10_000;
/// The limits for the part that is shown of a value that cannot be edited.
const PART_BYTES = 100_000;
const PART_LINES = 1_000;
/// The errors of a write whose key has changed, or has expired with its TTL or lease.
const CHANGED = ["condition_failed", "not_found", "lease_not_found"];
const LINE_END = /\r\n|\r|\n/g;
const FORMATS = [["text", "Text"], ["document", "JSON document"]];

const hasManyLines = (text) => text.split(LINE_END, EDITED_LINES + 1).length > EDITED_LINES;

/// Returns whether a text value is meant to be JSON, as those that clients of etcd write.
const looksLikeJson = (text) => /^\s*(\[\s*)*\{\s*"/.test(text) || (/^\s*[[{]/.test(text) && isJson(text));

/// Returns why a value cannot be edited, if there is a reason.
function obstacle({ format, raw, text }) {
  if (format === "binary") return "A binary value cannot be edited here.";
  if (raw.length > EDITED_BYTES || hasManyLines(text)) return "A value of more than 1 MiB or 10,000 lines cannot be edited here.";
  if (new Set(text.match(LINE_END)).size > 1) return "The value cannot be edited here: its line ends differ, and the browser would make them equal.";
  return undefined;
}

/// Shows a value without editing it, with a note below.
export function viewer(value, note) {
  const whole = shown({ ...value, raw: value.raw.subarray(0, PART_BYTES) });
  const part = whole.split(LINE_END, PART_LINES).join("\n").slice(0, PART_BYTES);
  const isPart = part.length < whole.replace(LINE_END, "\n").length;
  const { element, paint } = codeArea(part, true);
  paint(value.format === "document" || looksLikeJson(value.text));
  return [element, h("footer", { class: "dim" }, note, isPart && " This is the beginning of the value. Download it to see the rest.")];
}

/// Shows the value of a key, in an editor if the user can change it. `seen` is null for a key that does not exist.
/// For a new key, `key` is empty and `prefix` begins its name.
export function showValue({ key, seen, mayWrite, prefix = "" }) {
  const reason = !mayWrite ? "Your token cannot change this key." : seen && obstacle(seen);
  if (reason && seen && !drafts.get(key)) return card("", viewer(seen, reason));
  return new Editor(key, seen, prefix).element;
}

class Editor {
  constructor(key, seen, prefix) {
    this.key = key;
    const laidOut = seen ? shown(seen) : "";
    // A text area returns every line end as "\n".
    const text = (hasManyLines(laidOut) ? seen.text : laidOut).replace(LINE_END, "\n");
    this.stored = { name: key || prefix, text, format: seen?.format === "document" ? "document" : "text", ttl: "" };
    this.lineEnd = seen?.text.match(LINE_END)?.[0] ?? "\n";
    this.wasJson = looksLikeJson(text);
    const draft = drafts.get(key);
    const { name, format, ttl, ...edit } = draft ?? { ...this.stored, etag: seen?.etag };
    /// The version that the edit began with.
    this.etag = edit.etag;
    this.code = codeArea(edit.text, false);
    this.status = h("p", { role: "status" });
    this.conflict = h("div", { tabindex: "-1" });
    this.discardButton = button("Discard", () => this.discard());
    this.layoutButton = button("Format JSON", () => this.layOut(), { class: "small" });
    const lifetime = field("Time to live", "ttl", { value: ttl, size: 22, placeholder: seen ? "unchanged, none, 30s, 1h" : "none, 30s, 1h" });
    this.form = form(
      {
        class: "card editor",
        work: () => this.save(),
        fail: (reason) => this.tell("bad", reason),
        input: () => this.changed(),
        keydown: (event) => this.shortcut(event),
      },
      !key && h("div", { class: "padded" }, field("Key", "name", { value: name, required: true })),
      h("header", { class: "row spread" }, row(choice("Format", "format", FORMATS, format), lifetime), this.layoutButton),
      this.code.element,
      h("footer", { class: "row" }, h("button", { class: "primary", title: "Ctrl+S" }, seen ? "Store" : "Create"), this.discardButton, this.status),
    );
    this.element = h("div", { class: "stack" }, this.conflict, this.form);
    this.check(draft ? "This is your draft. It is not stored yet." : "");
    if (draft && draft.etag !== seen?.etag) this.showConflict(seen);
  }

  values() {
    const { name, format, ttl } = this.form.elements;
    return { name: name?.value ?? this.key, text: this.code.area.value, format: format.value, ttl: ttl.value.trim() };
  }

  tell(tone, ...text) {
    this.status.className = tone;
    put(this.status, text);
  }

  /// Marks the first error of JSON, or else shows `news`.
  check(news) {
    const { text, format } = this.values();
    const isMeantAsJson = format === "document" || looksLikeJson(text) || (this.wasJson && text !== "");
    this.error = isMeantAsJson ? firstError(text) : undefined;
    this.code.paint(isMeantAsJson, this.error);
    this.code.area.ariaInvalid = this.error ? "true" : null;
    this.layoutButton.hidden = !isMeantAsJson || Boolean(this.error);
    this.discardButton.hidden = !drafts.get(this.key);
    if (this.error) this.tell("bad", `Line ${this.error.line}, column ${this.error.column}: ${this.error.message}.`);
    else this.tell("dim", news);
  }

  changed() {
    const values = this.values();
    if (Object.keys(values).every((name) => values[name] === this.stored[name]) && !this.conflict.firstChild) {
      drafts.remove(this.key);
      return this.check("");
    }
    const isKept = drafts.set(this.key, { ...values, etag: this.etag });
    return this.check(isKept ? "Not stored yet. This browser keeps your draft." : "Not stored yet. The browser has no room for the draft, so keep this tab open.");
  }

  shortcut(event) {
    if (!(event.ctrlKey || event.metaKey) || !["s", "Enter"].includes(event.key)) return;
    event.preventDefault();
    this.form.requestSubmit();
  }

  layOut() {
    const { area } = this.code;
    const text = pretty(area.value);
    area.focus();
    area.select();
    // Only this command lets the user undo the change.
    if (!document.execCommand("insertText", false, text)) area.value = text;
    this.changed();
  }

  async discard() {
    if (!(await ask("Discard your draft?", "Your changes are not stored anywhere else.", "Discard"))) return;
    drafts.remove(this.key);
    go(location.hash);
  }

  /// Returns whether to store the text although it may be invalid JSON. If not, moves the cursor to the error.
  async accepts(format) {
    if (!this.error) return true;
    const { at, line, message } = this.error;
    if (format === "text" && (await ask("Store invalid JSON?", `This text looks like JSON, but has an error in line ${line}: ${message}.`, "Store anyway"))) return true;
    this.code.area.focus();
    this.code.area.setSelectionRange(at, at);
    this.code.element.querySelector(".faulty")?.scrollIntoView({ block: "center" });
    this.tell("bad", `Not stored: the JSON has an error in line ${line}: ${message}.`);
    return false;
  }

  mine() {
    const values = this.values();
    return { ...values, text: values.text.replaceAll("\n", this.lineEnd), etag: this.etag };
  }

  async save() {
    if (!(await this.accepts(this.values().format))) return;
    const [mine, sent] = [this.mine(), JSON.stringify(this.values())];
    try {
      await store(mine.name, mine);
    } catch (error) {
      if (!CHANGED.includes(error.code)) throw error;
      if (!this.key) return this.tell("bad", "Not stored: the key ", h("a", { href: href("keys", {}, mine.name) }, code(mine.name)), " already exists.");
      this.showConflict(await read(this.key));
      this.conflict.focus({ preventScroll: true });
      return this.conflict.scrollIntoView();
    }
    // What the user typed during the request stays a draft.
    if (JSON.stringify(this.values()) === sent) drafts.remove(this.key);
    say([code(mine.name), " is stored."]);
    if (this.element.isConnected) go(href("keys", {}, mine.name));
  }

  /// Shows the stored value `theirs` beside the edit, and lets the user choose.
  showConflict(theirs) {
    const overwrite = () => {
      this.etag = theirs?.etag;
      this.changed();
      this.form.requestSubmit();
    };
    const what = theirs ? "was changed" : "was deleted or has expired";
    const text = [h("b", {}, `The key ${what} since you began to edit it.`), " Your version is not stored. You can go on editing it below."];
    const choices = [button("Store my version", overwrite, { class: "primary" }), button("Discard my version", () => this.discard())];
    const both = compare([theirs ? `Stored, revision ${theirs.revision}` : "Stored", theirs], ["Your version", this.mine()]);
    put(this.conflict, h("div", { class: "stack conflict" }, notice("warn", text, choices), card("", both)));
    this.changed();
    this.tell("bad", `Not stored: the key ${what}. Both versions are shown above.`);
  }
}
