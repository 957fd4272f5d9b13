// Updates a page live without changing the input of forms, and sends forms.
"use strict";

const live = document.getElementById("live");
const link = document.getElementById("link");
const lost = document.getElementById("lost");

// ---- Live updates ----

const EVERY_MS = 1000;
// The console answers at once, even if members are slow. A connection that hangs causes no error, only silence.
const SILENCE_MS = 10000;

let latest;
let timer;
// The last time at which the content was known to be current.
let currentAt = new Date();

// `fresh`: the page has just changed something, so the console asks the members again.
async function poll(fresh) {
  clearTimeout(timer);
  latest?.abort();
  const own = (latest = new AbortController());
  const silence = setTimeout(() => own.abort(), SILENCE_MS);
  const query = new URLSearchParams(location.search);
  query.set("fresh", fresh);
  let status;
  let content;
  try {
    const answer = await fetch(`${live.dataset.live}?${query}`, { signal: own.signal });
    status = answer.status;
    if (answer.ok) content = await answer.text();
  } catch { /* shown as a loss */ }
  clearTimeout(silence);
  if (own !== latest) return;

  if (status === 401) return leave();
  timer = setTimeout(poll, EVERY_MS, false);
  if (content === undefined) showLoss();
  else show(content);
}

function refresh() {
  poll(true);
}

function show(content) {
  const next = document.createElement("div");
  next.innerHTML = content;
  labelCells(next);
  update(live, next);
  currentAt = new Date();
  showState("live", "live");
}

// The session has ended. The console answers the reload with the login, which leads back to this page.
function leave() {
  live.replaceChildren();
  showState("lost", "logged out");
  location.reload();
}

function showLoss() {
  if (link.dataset.state === "lost") return;
  lost.querySelector("time").textContent = currentAt.toLocaleString();
  showState("lost", "connection lost, trying again");
}

function showState(state, text) {
  link.dataset.state = state;
  link.textContent = text;
  lost.hidden = state !== "lost";
  live.classList.toggle("lost", state === "lost");
}

// Narrow screens show a column's name in each cell, in place of the table's head.
function labelCells(root) {
  for (const cell of root.querySelectorAll("td")) {
    cell.dataset.label = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
}

// What a node shows. A node is only ever updated to show the same row, section or action.
function identity(node) {
  return JSON.stringify([node.nodeName, node.id, node.dataset?.key, node.dataset?.call]);
}

// Changes only what differs, so that focus, selection and scroll positions are kept.
function update(old, next) {
  const unused = new Map();
  for (const node of old.childNodes) {
    const same = identity(node);
    unused.set(same, [...(unused.get(same) ?? []), node]);
  }
  const wanted = [...next.childNodes].map((node) => {
    const was = unused.get(identity(node))?.shift();
    if (was) change(was, node);
    return was ?? node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  wanted.forEach((node, at) => {
    // Moving a node would take its focus away, so the nodes before it make room.
    if (node.contains(document.activeElement)) while (old.childNodes[at] !== node) old.append(old.childNodes[at]);
    else if (old.childNodes[at] !== node) old.insertBefore(node, old.childNodes[at] ?? null);
  });
}

function change(was, node) {
  // Holds the result of a button, which the server does not know.
  if (was.nodeName === "OUTPUT") return;
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (was.data !== node.data) was.data = node.data;
    return;
  }
  // A button whose request is running.
  if (was.disabled) return;
  for (const { name } of [...was.attributes]) if (!node.hasAttribute(name)) was.removeAttribute(name);
  for (const { name, value } of node.attributes) if (was.getAttribute(name) !== value) was.setAttribute(name, value);
  update(was, node);
}

if (live) {
  labelCells(live);
  poll(false);
  // Browsers delay the timers of hidden pages by up to a minute.
  document.addEventListener("visibilitychange", () => document.hidden || poll(false));
}

// ---- Search ----

const filter = document.querySelector(".filter");
let typing;
filter?.addEventListener("submit", (event) => { event.preventDefault(); search(); });
filter?.addEventListener("input", () => { clearTimeout(typing); typing = setTimeout(search, 250); });

function search() {
  const fields = ["bucket", "folder", "database", "q"].map((name) => [name, filter.elements[name]?.value]).filter(([, value]) => value);
  history.replaceState(null, "", fields.length ? "?" + new URLSearchParams(fields) : location.pathname);
  refresh();
}

// ---- Requests ----

async function send(method, url, body) {
  const options = { method, headers: {} };
  if (body !== undefined) {
    options.headers["content-type"] = "application/json";
    options.body = JSON.stringify(body);
  }
  let answer;
  try {
    answer = await fetch(url, options);
  } catch {
    return { ok: false, text: "The console does not respond." };
  }
  const text = await answer.text();
  let json;
  try { json = JSON.parse(text); } catch { /* not JSON */ }
  return { ok: answer.ok, json, text: json?.error ? refusal(json) : json ? JSON.stringify(json, null, 1) : text };
}

function refusal({ error, holders, cycle }) {
  const owners = holders?.map((holder) => holder.owner) ?? cycle;
  return owners?.length ? `${error.message} (${owners.join(", ")})` : error.message;
}

function say(output, { ok, text }) {
  output.className = ok ? "" : "bad";
  output.textContent = text || "Done.";
}

function typed(form) {
  const fields = [...form.elements].filter((field) => field.name);
  return Object.fromEntries(fields
    .filter((field) => field.value !== "" || !("number" in field.dataset))
    .map((field) => [field.name, "number" in field.dataset ? Number(field.value) : field.value]));
}

// Puts fields into the URL; the others go into the body.
function request(form, base) {
  const fields = typed(form);
  let url = base.replace(/\{(\w+)\}/g, (_, name) => {
    const value = fields[name];
    delete fields[name];
    return encodeURIComponent(value);
  });
  const { method } = form.dataset;
  if (method === "POST") return { method, url, body: fields };
  const query = new URLSearchParams(fields).toString();
  return { method, url: query ? `${url}?${query}` : url };
}

function quoted(text) {
  return "'" + text.replaceAll("'", "'\\''") + "'";
}

function showCurl(form) {
  const place = form.querySelector(".curl");
  if (!place) return;
  const { method, url, body } = request(form, form.dataset.curl);
  const how = { GET: "", POST: "", DELETE: " -X DELETE" }[method];
  place.textContent = `curl -s${form.dataset.curlOptions}${how} ${quoted(url)}` + (body ? ` \\\n  -d ${quoted(JSON.stringify(body))}` : "");
}

document.querySelectorAll("form.request").forEach((form) => {
  showCurl(form);
  form.addEventListener("input", () => showCurl(form));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const question = form.dataset.confirm?.replace(/\{(\w+)\}/g, (_, name) => JSON.stringify(form.elements[name].value));
    if (question && !confirm(question)) return;
    const { method, url, body } = request(form, form.dataset.api);
    const answer = await busy(event.submitter, form.querySelector("output"), () => send(method, url, body));
    if (answer.json?.instance) answer.text = `Row ${answer.json.id} was written to ${answer.json.instance}.`;
    say(form.querySelector("output"), answer);
    if (answer.ok && method === "POST") pass(form, { ...body, ...answer.json, ...answer.json?.messages?.[0] });
    if (method !== "GET") refresh();
  });
});

// Copies values that the next request needs, such as a lock's name and its token, into the other forms.
function pass(from, known) {
  for (const form of document.querySelectorAll("form.request")) {
    // A token or receipt is valid only with the lock or message that it came with.
    const lacksProof = ["fencing_token", "receipt"].some((name) => form.elements[name] && known[name] === undefined);
    if (form === from || lacksProof) continue;
    for (const name of ["resource", "owner", "fencing_token", "queue", "key", "msg_id", "receipt"]) {
      if (form.elements[name] && known[name] !== undefined) form.elements[name].value = known[name];
    }
    showCurl(form);
  }
}

async function busy(button, output, work) {
  if (output) Object.assign(output, { className: "waiting", textContent: "Waiting for the answer…" });
  if (button) button.disabled = true;
  try { return await work(); } finally { if (button) button.disabled = false; }
}

// A quick request has ended before the second click of a double click.
document.addEventListener("click", (event) => {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });

// Buttons in the live part.
document.addEventListener("click", async (event) => {
  const button = event.target.closest("button");
  if (button?.dataset.fill) return fill(button);
  if (button && "refresh" in button.dataset) return refresh();
  if (!button?.dataset.call) return;
  if (button.dataset.confirm && !confirm(button.dataset.confirm)) return;
  const { method, call, result } = button.dataset;
  const output = button.closest("section")?.querySelector("output");
  const answer = await busy(button, output, () => send(method, call));
  if (answer.ok && result) say(output, { ok: !answer.json.failed, text: result.replace(/\{(\w+)\}/g, (_, name) => answer.json[name]) });
  else if (output) say(output, answer);
  else if (!answer.ok) alert(answer.text);
  refresh();
});

// ---- Products ----

const product = document.getElementById("product");

function fill({ dataset }) {
  for (const name of ["id", "version", "name", "price", "stock"]) product.elements[name].value = dataset[name];
  edits(true);
  product.elements.name.focus();
}

function edits(some) {
  const [save, cancel] = product.querySelectorAll("button");
  save.textContent = some ? save.dataset.edit : save.dataset.new;
  cancel.hidden = !some;
}

product?.addEventListener("reset", () => {
  product.elements.id.value = product.elements.version.value = "";
  edits(false);
});
product?.addEventListener("submit", async (event) => {
  event.preventDefault();
  const { id, ...body } = typed(product);
  const url = product.dataset.api + (id ? "/" + id : "");
  const answer = await busy(event.submitter, product.querySelector("output"), () => send(id ? "PUT" : "POST", url, body));
  say(product.querySelector("output"), answer.ok ? { ok: true, text: id ? "Saved." : "Added." } : answer);
  if (answer.ok) product.reset();
  refresh();
});

// ---- Uploads ----

const upload = document.getElementById("upload");

if (upload) {
  const chooser = upload.querySelector("input");
  chooser.addEventListener("change", () => { put([...chooser.files]); chooser.value = ""; });
  for (const kind of ["dragenter", "dragover"]) {
    upload.addEventListener(kind, (event) => { event.preventDefault(); upload.classList.add("over"); });
  }
  for (const kind of ["dragleave", "drop"]) upload.addEventListener(kind, () => upload.classList.remove("over"));
  upload.addEventListener("drop", (event) => { event.preventDefault(); put([...event.dataTransfer.files], folders(event.dataTransfer)); });
  addEventListener("beforeunload", (event) => upload.querySelector("progress") && event.preventDefault());
}

// Browsers list a dropped folder as a file, and then fail to read it.
function folders({ items }) {
  return [...items].map((item) => item.webkitGetAsEntry()).filter((entry) => entry?.isDirectory).map((entry) => entry.name);
}

// One after the other, so that each gets the full bandwidth.
async function put(files, folderNames = []) {
  const rows = files.map((file) => {
    const row = document.createElement("li");
    const name = document.createElement("span");
    name.textContent = file.name;
    const progress = document.createElement("progress");
    progress.max = 1;
    progress.value = 0;
    row.append(name, progress);
    upload.querySelector(".uploads").append(row);
    return { file, row, progress };
  });
  for (const { file, row, progress } of rows) {
    const problem = folderNames.includes(file.name) ? "This is a folder. Drop the files in it." : await putOne(file, progress);
    progress.replaceWith(problem ? `Not stored: ${problem}` : "stored");
    row.classList.toggle("bad", Boolean(problem));
    if (!problem) setTimeout(() => row.remove(), 5000);
  }
  refresh();
}

// Resolves to the problem, if there is one. fetch does not report upload progress.
function putOne(file, progress, options = {}) {
  return new Promise((done) => {
    const request = new XMLHttpRequest();
    request.open("POST", upload.dataset.upload + "?" + new URLSearchParams({ filename: (upload.dataset.folder ?? "") + file.name, ...options }));
    request.upload.onprogress = ({ loaded, total }) => { progress.value = total ? loaded / total : 1; };
    request.onload = () => {
      if (request.status === 201) return done();
      let why = `The answer has the status ${request.status}.`;
      try { why = JSON.parse(request.responseText).error.message; } catch { /* no reason given */ }
      const replace = request.status === 409 && confirm(`${why} Replace it?`);
      done(replace ? putOne(file, progress, { replace }) : why);
    };
    request.onerror = () => done("The file cannot be read, or the console does not answer.");
    request.send(file);
  });
}
