// Logs in, keeps the page and the leader's badge up to date, and sends actions. All HTML comes from the server.

const BADGE_INTERVAL_MS = 500;
const REQUEST_TIMEOUT_MS = 45_000;
const element = (id) => document.getElementById(id);
const parameters = () => new URLSearchParams(location.hash.slice(1));

// A cookie would go to every port of this host, so the token is a header.
function request(path, options = {}) {
  const headers = { Authorization: `Bearer ${localStorage.getItem("token")}` };
  return fetch(path, { headers, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS), ...options });
}

async function logIn() {
  const secret = parameters().get("login");
  if (secret === null) return;
  history.replaceState(null, "", "#page=overview");
  const response = await request("/login", { method: "POST", body: secret }).catch(() => null);
  if (response?.ok) localStorage.setItem("token", await response.text());
}

// Changes only what differs, so that focus, selections, typed text and folded parts stay as they are.
function morph(old, fresh) {
  if (old.nodeName !== fresh.nodeName || old.dataset?.key !== fresh.dataset?.key) {
    old.replaceWith(fresh);
  } else if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
  } else if (old !== document.activeElement || !old.matches("input, select")) {
    for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
      const value = fresh.getAttribute(name);
      if (name === "open" || value === old.getAttribute(name)) continue;
      if (value === null) old.removeAttribute(name);
      else old.setAttribute(name, value);
    }
    if (old.matches("input")) old.value = fresh.value;
    morphChildren(old, fresh);
  }
}

function morphChildren(old, fresh) {
  const keyed = new Map([...old.children].filter((child) => child.dataset.key).map((child) => [child.dataset.key, child]));
  const wanted = [...fresh.childNodes];
  wanted.forEach((child, index) => {
    const same = keyed.get(child.dataset?.key);
    keyed.delete(child.dataset?.key);
    const present = old.childNodes[index];
    if (same && same !== present) old.insertBefore(same, present ?? null);
    if (same) morph(same, child);
    else if (present && !keyed.has(present.dataset?.key)) morph(present, child);
    else old.insertBefore(child, present ?? null);
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

function show(target, html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  const log = target.querySelector("[data-follow]");
  const follows = !log || log.scrollHeight - log.scrollTop - log.clientHeight < 24;
  morphChildren(target, template.content);
  if (follows) target.querySelector("[data-follow]")?.scrollTo(0, Number.MAX_SAFE_INTEGER);
}

// Returns a function that loads a part now, and again after each pause that the server asks for while the tab is visible.
function poller(path, receive) {
  let timer;
  let round = 0;
  return async function load() {
    clearTimeout(timer);
    const own = ++round;
    let pause = BADGE_INTERVAL_MS;
    try {
      const response = await request(path());
      const html = await response.text();
      if (own !== round) return;
      element("offline").hidden = true;
      if (response.status === 401) return element("page").replaceChildren(element("logged-out").content.cloneNode(true));
      pause = Number(response.headers.get("Barque-Refresh-Ms")) || pause;
      receive(html);
    } catch {
      if (own !== round) return;
      element("offline").textContent = "Not connected: is “barque dashboard” still running? This page is out of date.";
      element("offline").hidden = false;
      pause = 2000;
    }
    if (!document.hidden) timer = setTimeout(load, pause);
  };
}

let shownPage = null;
const loadPage = poller(
  () => `/page?${parameters()}`,
  (html) => {
    const page = parameters();
    page.delete("search");
    if (shownPage !== page.toString() && !element("page").contains(document.activeElement?.closest("input, select"))) {
      element("page").replaceChildren();
      scrollTo(0, 0);
    }
    shownPage = page.toString();
    show(element("page"), html);
    document.title = `${document.querySelector("h1")?.firstChild?.textContent.trim() ?? "Dashboard"} · Barque`;
  },
);

let shownBadge = null;
const loadBadge = poller(
  () => "/badge",
  (html) => {
    if (html === shownBadge) return;
    // A new leader, or a lost quorum, changes most pages.
    if (shownBadge !== null) loadPage();
    shownBadge = html;
    show(element("badge"), html);
  },
);

async function navigate() {
  await logIn();
  const links = [...element("menu").children];
  const page = `#page=${parameters().get("page") ?? "overview"}`;
  const current = links.findLast(({ hash }) => hash === page || hash === `${page}&resource=${parameters().get("resource")}`);
  for (const link of links) link.ariaCurrent = link === current ? "page" : null;
  loadPage();
  loadBadge();
}

let toastTimer;
function toast(text, tone) {
  Object.assign(element("toast"), { textContent: text, className: tone, hidden: false });
  clearTimeout(toastTimer);
  if (tone !== "neutral") toastTimer = setTimeout(() => (element("toast").hidden = true), tone === "bad" ? 15_000 : 4000);
}

// Resolves to whether the user has confirmed.
function ask(button, action) {
  const scales = action.operation === "scale";
  element("dialog-title").textContent = `${button.dataset.title}?`;
  element("dialog-warning").textContent = button.dataset.warning;
  element("dialog-field").hidden = !scales;
  Object.assign(element("replicas"), { disabled: !scales, value: action.replicas ?? "" });
  Object.assign(element("confirm"), { textContent: button.textContent, className: `primary ${button.className}` });
  const dialog = element("dialog");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "confirm"), { once: true }));
}

async function act(button) {
  // The page may change behind the dialog.
  const { title, warning } = button.dataset;
  const action = JSON.parse(button.dataset.action);
  if (warning && !(await ask(button, action))) return;
  if (action.operation === "scale") action.replicas = element("replicas").valueAsNumber;
  toast(`${title}…`, "neutral");
  try {
    const response = await request("/action", { method: "POST", body: JSON.stringify(action) });
    if (!response.ok) throw new Error(await response.text());
    toast(`${title}: done`, "good");
    const { group, plural, namespace } = action.target;
    const list = new URLSearchParams({ page: "objects", resource: group ? `${plural}.${group}` : plural, namespace });
    if (action.operation === "delete") location.hash = list.toString();
  } catch (error) {
    toast(`${title}: ${error.message}`, "bad");
  }
  loadPage();
}

document.addEventListener("click", ({ target }) => {
  const button = target.closest("button");
  if (button?.dataset.action) act(button);
  if (button?.dataset.copy) navigator.clipboard.writeText(button.dataset.copy).then(() => toast("Copied", "good"));
  if (button?.id === "cancel") element("dialog").close();
});

let filterTimer;
element("page").addEventListener("input", ({ target }) => {
  const page = parameters();
  page.set(target.name, target.value);
  page.delete("from");
  history.replaceState(null, "", `#${page}`);
  clearTimeout(filterTimer);
  filterTimer = setTimeout(loadPage, 250);
});

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", () => document.hidden || navigate());
navigate();
