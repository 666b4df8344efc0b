// What a page of app.example.com finds out about the site of TestOneSiteCombinesAllWebRecipes.

let running = false, result, lastError = "";

// poll returns the result of an asynchronous function once there is one, and starts the function again if it has thrown.
function poll(f) {
  if (result !== undefined) {
    const done = result;
    result = undefined;
    return done;
  }
  if (!running) {
    running = true;
    f().then((r) => (result = r), (e) => (lastError = e.stack || e)).finally(() => (running = false));
  }
  return "not yet " + lastError;
}

// get throws if the connection is lost. It waits out the limits per second, which a fast browser can reach.
async function get(url, options = {}) {
  for (;;) {
    const response = await fetch(url, { cache: "no-store", credentials: "include", ...options });
    const text = (await response.text()).trim();
    if (response.status != 429 || response.headers.get("Retry-After") != "1") {
      return { status: response.status, type: response.type, header: (name) => response.headers.get(name), text };
    }
    await new Promise((wake) => setTimeout(wake, 100));
  }
}

// withKey has an API key that nobody has used. The header makes the browser send a preflight.
const withKey = () => ({ headers: { "X-API-Key": crypto.randomUUID() } });

const refused = (request) => request.then((r) => (r.status == 421 ? "refused" : r.status), () => "refused");

async function limited(url, options) {
  for (let i = 0; i < 100; i++) {
    if ((await get(url, options)).status == 429) return "limited";
  }
  return "unlimited";
}

const firstMessage = (source) =>
  new Promise((resolve, reject) => {
    source.onmessage = (m) => resolve(m.data);
    source.onerror = source.onclose = () => reject(new Error("lost " + source.url));
  }).finally(() => source.close());

const backends = new Set(), usedKey = withKey();

async function visit() {
  const lines = [], note = (what, ...values) => lines.push(what + ": " + values.map(String).join(" "));
  const anonymous = { credentials: "omit", redirect: "manual" };

  performance.clearResourceTimings();
  const home = await get("/"), logo = await get("/static/logo.png"), missing = await get("/static/missing");
  note("protocol", ...new Set(performance.getEntriesByType("resource").map((e) => e.nextHopProtocol)));

  note("without a session", (await get("/static/a.js", anonymous)).type);
  note("callback", (await get("/oauth2/callback", anonymous)).text);
  const statuses = [];
  for (const path of ["/admin/", "/Admin", "/admin.php"]) statuses.push((await get(path, anonymous)).status);
  note("without a password", ...statuses);
  const forged = { "X-Auth-Request-User": "root", "X-Client-Subject": "CN=root", "X-Internal": "yes", "X-Real-IP": "10.0.0.1", "X-Forwarded-Proto": "ftp" };
  const told = (await get("/headers", { headers: forged })).text.split("\r\n");
  note("the app is told", told.filter((l) => /^X-(Auth|Client|Internal|Real|Forwarded-Proto)/.test(l)).join(", "));
  note("with a password", (await get("/admin/", { headers: { Authorization: "Basic " + btoa("ann:change me") } })).status);
  note("response headers", home.header("X-Frame-Options"), home.header("X-Powered-By"));
  note("cached", logo.header("Cache-Control"), missing.header("Cache-Control"));

  note("api", (await get("https://api.example.com/api", withKey())).text);
  note("without CORS", await refused(get("https://api.example.com/other")));
  note("without a certificate", await refused(get("https://admin.example.com/api", withKey())));
  for (let i = 0; i < 5; i++) backends.add((await get("https://www.example.com/api", withKey())).text);
  note("backends so far", backends.size);

  note("logins", await limited("/Login/", { method: "POST" }));
  note("one key", await limited("https://api.example.com/api", usedKey));

  const socket = new WebSocket("wss://app.example.com/ws");
  socket.onopen = () => socket.send("hello");
  note("WebSocket", await firstMessage(socket));
  note("event", await firstMessage(new EventSource("/events")));
  return lines.join("\n");
}

async function maintenancePage() {
  const page = await get("https://www.example.com/api", withKey());
  return page.status + " " + page.text;
}
