// Orders, for users with the admin token. It is kept in this variable and nowhere else: a page
// that is loaded again has forgotten it.

import { el, text, cls } from "./dom.js";

const $ = (id) => document.getElementById(id);
let token = "";

// credentials returns the headers for a request, so that a signed-in user gets the details.
export const credentials = () => (token ? { "Tandem-Token": token } : {});

// session fires "change" when the user has signed in or out.
export const session = new EventTarget();

// ask shows a dialog and returns the choice, null for none. choices are [value, label].
function ask(title, detail, choices, body = "") {
  const d = $("ask");
  const buttons = choices.map(([value, label]) => {
    const b = el("button", "", label);
    b.value = value;
    return b;
  });
  const none = el("button", "quiet", "Cancel");
  d.replaceChildren(el("h3", "", title), el("p", "about", detail), body, el("div", "choices", ...buttons, none));
  return new Promise((done) => {
    let choice = null;
    for (const b of buttons) b.onclick = () => { choice = b.value; d.close(); };
    none.onclick = () => d.close();
    d.onclose = () => done(choice);
    d.showModal();
  });
}

function input(type, name, value) {
  const i = el("input"), label = el("label", "", `${name} `, i);
  i.type = type;
  i.value = value;
  i.autocomplete = "off";
  return [i, label];
}

function notify(message, good) {
  const e = $("done");
  e.hidden = false;
  text(e, message);
  cls(e, good ? "notice good" : "notice");
}

// send gives an order, and says what came of it.
async function send(command) {
  let body;
  try {
    const r = await fetch("admin", { method: "POST", headers: { "Content-Type": "application/json", ...credentials() }, body: JSON.stringify(command) });
    body = await r.json();
    if (r.status === 401) signOut();
    if (!r.ok) { notify(`Refused: ${body.error}`, false); return false; }
  } catch (e) {
    notify(`The balancer did not report the result: ${e.message}`, false);
    return false;
  }
  if (body.message) notify(body.message, true);
  return true;
}

function signOut() {
  token = "";
  document.body.classList.remove("admin");
  text($("sign-in"), "Sign in");
  $("t-answer").replaceChildren();
  session.dispatchEvent(new Event("change"));
}

async function signIn() {
  if (token) { signOut(); return; }
  const [i, label] = input("password", "Admin token", "");
  const choice = await ask("Sign in", "Enter the token from the file that admin_token_file in [control] names. It is sent over this connection, and forgotten when you close the page.", [["in", "Sign in"]], label);
  token = i.value;
  i.value = "";
  if (!choice || !token || !(await send({ do: "nothing" }))) { signOut(); return; }
  document.body.classList.add("admin");
  text($("sign-in"), "Sign out");
  session.dispatchEvent(new Event("change"));
}

const meaning = {
  drain: "It gets no new requests, finishes those under way, and is still checked. This applies on all balancers.",
  maint: "It gets no new requests, finishes those under way, and is not checked. This applies on all balancers.",
  ready: "It gets requests again as soon as it is up. This applies on all balancers.",
  weight: "Its share of the requests, while others have 100; 0 restores its own weight. This applies on all balancers.",
};

// steerBackend asks what to do with a backend.
export async function steerBackend(name, weight) {
  const [i, label] = input("number", "Weight", weight);
  i.min = 0; i.max = 256;
  const choice = await ask(`Steer ${name}`, "What do you want to do?", [["drain", "Drain"], ["maint", "Maintenance"], ["ready", "Ready"], ["weight", "Set weight"]], label);
  if (!choice) return;
  const command = { do: choice, backend: name };
  if (choice === "weight") command.weight = Number(i.value);
  const title = choice === "weight" ? `Give ${name} the weight ${command.weight}?` : `${name}: ${choice}?`;
  if (await ask(title, meaning[choice], [["yes", "Yes, do it"]])) await send(command);
}

// dismissApp asks whether to stop reporting an app that has failed.
export async function dismissApp(name) {
  const meaning = "It is no longer reported as failed. If it returns, it serves as before. This applies on all balancers.";
  if (await ask(`Dismiss ${name}?`, meaning, [["yes", "Yes, do it"]])) await send({ do: "dismiss", backend: name });
}

// steerNode asks what to do with a balancer.
export async function steerNode(node, group, state, inMaint) {
  const choices = [inMaint ? ["maint off", "End its maintenance"] : ["maint on", "Take it out of service"]];
  if (state === "active") choices.unshift(["away", "Hand the VIP over to another balancer"]);
  else if ((state === "backup" || state === "draining") && !inMaint) choices.unshift(["handover", `Hand the VIP over to ${node}`]);
  const choice = await ask(`Steer ${node}`, "What do you want to do?", choices);
  if (!choice) return;
  const moving = "New connections go there at once. Open ones end where they are, if the self-test says so.";
  const of = {
    handover: [`Hand the VIP over to ${node}?`, moving, { do: "handover", group, to: node }],
    away: [`Hand the VIP over from ${node} to another balancer?`, moving, { do: "handover", group }],
    "maint on": [`Take ${node} out of service?`, "Its VIPs are handed over first. Then it takes no VIP until you end the maintenance, even if the others fail.", { do: "maint on", to: node }],
    "maint off": [`End the maintenance of ${node}?`, "It is a candidate for the VIPs again.", { do: "maint off", to: node }],
  }[choice];
  if (await ask(of[0], of[1], [["yes", "Yes, do it"]])) await send(of[2]);
}

// steerButton opens one of these dialogs; only signed-in users see it.
export function steerButton(label, open) {
  const b = el("button", "steer", "Steer");
  b.setAttribute("aria-label", label);
  b.onclick = () => open();
  return b;
}

const state = await (await fetch("admin")).json();
$("sign-in").hidden = !state.admin;
$("sign-in").onclick = signIn;
