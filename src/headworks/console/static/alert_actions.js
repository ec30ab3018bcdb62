// The buttons of an alert or a device: acknowledge and retire. Each calls `done` after its change.

import { act, button } from "./act.js";
import { shellLine } from "./actions.js";
import { h, many, short } from "./parts.js";

const NOTE_CHARS_MAX = 500;

const nameOf = ({ rule, key, about }) => (rule ? `${rule}${key && ` on ${key}`}` : short(about));
const withNote = (line, note) => (note ? `${line} ${shellLine(["--note", note])}` : line);
const noteInput = (more) => h("input", { maxlength: NOTE_CHARS_MAX, autocomplete: "off", ...more });
const RESPONDER = { needs: "responder" };

/** An action with a note, which its `run` receives after the attempt. */
function actWithNote({ fields, line, run, ...action }) {
  const input = noteInput();
  const note = () => input.value.trim();
  act({ ...action, fields: [fields, h("label", {}, "Note (visible to everyone)", input)], line: () => withNote(line(), note()), run: (attempt) => run(attempt, note()) });
}

const ACKNOWLEDGED = "Reminders and escalation stop, and other users see that you have taken over.";

export function acknowledge(alert, done, more = {}) {
  const name = nameOf(alert), line = shellLine(["hw", "alert", "ack", short(alert.about)]), path = `v1/alerts/${encodeURIComponent(alert.about)}`;
  if (alert.taken_by) {
    return button("Unacknowledge", `${line} --release`, () => act({ title: `Unacknowledge ${name}`, label: "Unacknowledge", text: "Reminders and escalation resume.", line: `${line} --release`, done,
      run: ({ send }) => send(path, { release: true }).then(() => `The alert for ${name} is no longer acknowledged`) }), RESPONDER);
  }
  return button("Acknowledge", line, () => actWithNote({ title: `Acknowledge ${name}`, label: "Acknowledge", text: ACKNOWLEDGED, line: () => line, done,
    run: ({ send }, note) => send(path, { note }).then(() => `Acknowledged the alert for ${name}`) }), { ...RESPONDER, ...more });
}

/** `load` resolves to the alerts. Those that arrive while the dialog is open stay unacknowledged. */
export const acknowledgeAll = (load, done, label = "Acknowledge all") => button(label, "hw alert ack", async () => {
  const ids = (await load()).filter((alert) => alert.raised_at && !alert.taken_by).map((alert) => alert.about);
  actWithNote({ title: `Acknowledge ${many(ids.length, "alert")}`, label: "Acknowledge", text: ACKNOWLEDGED, line: () => "hw alert ack PATTERN", done, run: async ({ send }, note) => {
    const { alerts, missing } = await send("v1/acknowledgements", { alerts: ids, note });
    return `Acknowledged ${many(alerts.length, "alert")}${missing.length ? `; ${missing.length} could not be found` : ""}`;
  } });
}, RESPONDER);

export function addNote(episodeId, done) {
  const line = (text) => shellLine(["hw", "alert", "note", episodeId, text || "TEXT"]);
  return button("Add note …", line(), () => {
    const input = noteInput({ required: true });
    act({ title: "Add a note", label: "Add note", text: "Everyone can read it, and it cannot be changed.", fields: h("label", {}, "Note", input), line: () => line(input.value.trim()), done,
      run: ({ send }) => send(`v1/episodes/${encodeURIComponent(episodeId)}/notes`, { note: input.value.trim() }).then(() => "Added the note") });
  }, RESPONDER);
}

export function retire(key, done) {
  const line = shellLine(["hw", "alert", "retire", key]);
  const text = "Its alarms end, and it leaves the device list until it sends again. Its history is kept.";
  return button("Retire …", line, () => actWithNote({ title: `Retire ${key}`, label: "Retire", text, line: () => line, done,
    run: ({ send }, note) => send("v1/retirements", { key, note }).then(() => `Retired ${key}`) }));
}
