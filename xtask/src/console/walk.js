// The tools of the steps of the console test. A step throws if the page does not show what it expects.

const PATIENCE_MS = 30_000;
const steps = [];
const step = (name, run) => steps.push({ name, run });

let [answer, resume] = [];
globalThis.walk = {
  get names() {
    return steps.map(({ name }) => name);
  },
  /// Both functions return the next order of the step, or null at its end.
  begin(number) {
    return new Promise((resolve, reject) => {
      answer = { resolve, reject };
      screen("desktop")
        .then(steps[number].run)
        .then(() => answer.resolve(null), (error) => answer.reject(error));
    });
  },
  resume() {
    return new Promise((resolve, reject) => {
      answer = { resolve, reject };
      resume();
    });
  },
};

/// Lets the test program do something: a method of the browser's protocol, or one of its own.
function order(what, argument) {
  return new Promise((done) => {
    resume = done;
    answer.resolve([what, argument]);
  });
}

const one = (selector) => document.querySelector(selector);
const all = (selector) => [...document.querySelectorAll(selector)];
const text = (selector = "#page") => all(selector).map((each) => each.textContent).join("\n");
const having = (selector, part) => all(selector).find((each) => each.textContent.includes(part));
const row = (part) => having("tbody tr", part);

function assert(truth, what) {
  if (!truth) throw new Error(`${what}; the page ${location.hash} shows ${JSON.stringify(`${text("#message")} ${text().slice(0, 600)}`)}`);
}

async function until(what, test) {
  for (const began = performance.now(); ; ) {
    const found = await test();
    if (found) return found;
    assert(performance.now() - began < PATIENCE_MS, `waited in vain for ${what}`);
    await new Promise((done) => setTimeout(done, 30));
  }
}

const see = (part, selector = "#page") => until(`“${part}” in ${selector}`, () => having(selector, part));
const hear = (part) => see(part, "#message");

async function screen(kind) {
  const [width, height] = kind === "phone" ? [390, 760] : [1280, 760];
  await order("Emulation.setDeviceMetricsOverride", { width, height, deviceScaleFactor: 1, mobile: false });
  await order("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value: kind === "dark" ? "dark" : "light" }] });
}

/// Checks that the page fits a desktop and a phone and has labels, and takes its pictures.
async function look(name, kinds = ["phone", "desktop"]) {
  for (const kind of kinds) {
    await screen(kind);
    const { scrollWidth, clientWidth } = document.documentElement;
    await order("picture", `${name}-${kind}`);
    assert(scrollWidth <= clientWidth, `the page is ${scrollWidth} pixels wide on a ${kind}`);
    const crowded = all(".tile").find((tile) => tile.scrollWidth > tile.clientWidth);
    assert(!crowded, `the tile “${crowded?.textContent}” overflows on a ${kind}`);
  }
  const nameless = all("input, select, textarea, button, a").find((each) => !each.labels?.length && !each.ariaLabel && !each.textContent.trim());
  assert(!nameless, `a control has no label: ${nameless?.outerHTML}`);
}

function isInSight(element) {
  const { left, top, width, height } = element.getBoundingClientRect();
  return element.contains(document.elementFromPoint(left + width / 2, top + height / 2));
}

async function fill(name, value) {
  const input = await until(`the field ${name}`, () => one(`#page [name=${name}]`) ?? one(`#page [type=${name}]`));
  input[input.type === "checkbox" ? "checked" : "value"] = value;
  input.dispatchEvent(new Event("input", { bubbles: true }));
  input.dispatchEvent(new Event("change", { bubbles: true }));
}

/// Clicks a visible button or link. An open dialog hides the rest of the page. `place` is an element, or a text of a
/// row. A row is looked up at each attempt, because a table is drawn anew when more of its list arrives.
async function press(label, place) {
  const within = () => (typeof place === "string" ? row(place) : (place ?? one("dialog") ?? document));
  const controls = () => [...(within()?.querySelectorAll("button, a") ?? [])];
  (await until(`the control “${label}”`, () => controls().find((each) => each.textContent === label && each.checkVisibility() && !each.ariaBusy))).click();
}

async function agree(label) {
  await press(label, await until("the question", () => one("dialog")));
}

const KEY_CODES = { Enter: 13, Escape: 27, Tab: 9, ArrowDown: 40, ArrowUp: 38 };

/// Presses a key of the real keyboard.
async function hit(key, { ctrl = false } = {}) {
  const typed = key === "Enter" ? "\r" : key.length === 1 && !ctrl ? key : undefined;
  const event = { key, windowsVirtualKeyCode: KEY_CODES[key], modifiers: ctrl ? 2 : 0 };
  await order("Input.dispatchKeyEvent", { ...event, type: typed ? "keyDown" : "rawKeyDown", text: typed });
  await order("Input.dispatchKeyEvent", { ...event, type: "keyUp" });
}

const type = (typed) => order("Input.insertText", { text: typed });

/// Opens a page, and waits until the one before is gone.
async function open(address) {
  await until("the menu", () => one("#pages a"));
  const before = one("#page").firstChild;
  if (location.hash === `#${address}`) dispatchEvent(new Event("hashchange"));
  else location.hash = address;
  await until("the next page", () => !before.isConnected);
}

const keyPath = (key) => `/kv/${encodeURIComponent(key)}`;
const openKey = (key) => open(`keys/${encodeURIComponent(key)}`);

/// Sends a request as another client, and returns its data. A string is sent as a text value, and an integer
/// beyond 2^53 is returned as a string.
async function api(method, path, body, token = ROOT) {
  const isText = typeof body === "string";
  const headers = { "x-api-key": token, ...(body !== undefined && { "content-type": isText ? "text/plain" : "application/json" }) };
  const response = await fetch(`/api/v1${path}`, { method, headers, body: isText ? body : JSON.stringify(body) });
  const exact = (_, value, { source }) => (Number.isInteger(value) && !Number.isSafeInteger(value) ? source : value);
  const { data, error } = JSON.parse(await response.text(), exact);
  assert(response.ok, `${method} ${path} fails: ${error?.message}`);
  return data;
}

const tokenOf = async (name, role) => (await api("POST", "/tokens", { name, roles: [role] })).token;
const valueOf = async (key) => (await api("GET", keyPath(key))).value;
const countOf = async (prefix) => (await api("GET", `/kv?count_only&prefix=${prefix}`)).count;

async function signIn(token) {
  await until("the frame", () => one("#who") ?? one(".sign-in"));
  if (one("#who")) await press("Sign out");
  await fill("token", token);
  await press("Sign in");
  await until("the name of the caller", () => one("#who"));
}
