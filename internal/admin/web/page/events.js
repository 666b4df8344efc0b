// The balancer's server-sent events. They are read with fetch, since an EventSource cannot send the admin token.

import { credentials, session } from "./admin.js";

const retryAfter = 3000; // ms

// follow calls handlers[name] with the JSON of each event, and connects again whenever the stream ends. Then it calls
// lost, with true if the balancer has refused the stream, as it does when too many browsers follow.
export async function follow(handlers, lost) {
  for (;;) {
    const attempt = new AbortController();
    session.addEventListener("change", () => attempt.abort(), { signal: attempt.signal });
    const response = await fetch("events", { headers: credentials(), signal: attempt.signal }).catch(() => null);
    if (response?.ok) await read(response.body.pipeThrough(new TextDecoderStream()).getReader(), handlers);
    if (attempt.signal.aborted) continue;
    attempt.abort();
    lost(response?.ok === false);
    await new Promise((done) => setTimeout(done, retryAfter));
  }
}

// read passes on the events of a stream until it ends or breaks. Each has a line "event: NAME" and a line "data: JSON".
async function read(reader, handlers) {
  let name = "", unfinished = "";
  for (;;) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) return;
    const lines = value.split("\n");
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop();
    for (const line of lines) {
      if (line.startsWith("event: ")) name = line.slice("event: ".length);
      if (!line.startsWith("data: ")) continue;
      try {
        handlers[name](JSON.parse(line.slice("data: ".length)));
      } catch (e) {
        reportError(e); // the next event may be shown again
      }
    }
  }
}
