// The buttons of an alert or a device: acknowledge and retire. Each calls `done` after its change.

import { act, button } from "./act.js";
import { shellLine } from "./actions.js";
import { get } from "./connection.js";
import { age, h, many, short, shownId, time } from "./parts.js";
import { escapeGlob } from "./trends/state.js";

const NOTE_CHARS_MAX = 500;

const nameOf = ({ rule, key, about }) => (rule ? `${rule}${key && ` on ${key}`}` : shownId(about));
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

/** `alert`: an alert or an episode. The request names the episode on screen, so it never affects a later one. */
export function acknowledge(alert, done, more = {}) {
  const name = nameOf(alert), episode = alert.episode ?? alert.id ?? "", path = `v1/alerts/${encodeURIComponent(alert.about)}`;
  const line = shellLine(["hw", "alert", "ack", ((alert.rule || alert.key) && episode) || short(alert.about)]);
  if (alert.taken_by) {
    return button("Unacknowledge", `${line} --release`, () => act({ title: `Unacknowledge ${name}`, label: "Unacknowledge", text: `This withdraws the acknowledgement by ${alert.taken_by}. Reminders and escalation resume.`, line: `${line} --release`, done,
      run: ({ send }) => send(path, { release: true, episode }).then(() => `The alert for ${name} is no longer acknowledged`) }), RESPONDER);
  }
  return button("Acknowledge", line, () => actWithNote({ title: `Acknowledge ${name}`, label: "Acknowledge", text: ACKNOWLEDGED, line: () => line, done,
    run: ({ send }, note) => send(path, { note, episode }).then(() => `Acknowledged the alert for ${name}`) }), { ...RESPONDER, ...more });
}

const scrollingList = (label, items) => h("ul", { class: "affected", tabindex: "0", "aria-label": label }, items.map((item) => h("li", {}, item)));

async function acknowledgeListed({ send, previewed: listed }, note) {
  const episodes = Object.fromEntries(listed.map(({ about, episode }) => [about, episode]));
  const { alerts, missing } = await send("v1/acknowledgements", { alerts: Object.keys(episodes), episodes, note });
  const remarks = [...missing.map((id) => `${shownId(id)} was not acknowledged: it has ended, or its node is unreachable`), ...alerts.map(({ warning }) => warning).filter(Boolean)];
  return { text: `Acknowledged ${many(alerts.length, "alert")}`, details: remarks.length > 0 && scrollingList("Remarks", remarks) };
}

/** `load` resolves to the alerts. They are loaded once, so those that arrive while the dialog is open stay unacknowledged. */
export const acknowledgeAll = (load, done, label = "Acknowledge all") => button(label, "hw alert ack", () => {
  let listed;
  const preview = { load: async () => {
    listed ??= (await load()).filter((alert) => alert.raised_at && !alert.taken_by);
    const rows = listed.map((alert) => [nameOf(alert), h("span", { class: "soft" }, ` · ${alert.severity} · `, time(alert.since_at))]);
    return { value: listed, node: [h("p", {}, `${many(listed.length, "alert")} will be acknowledged. Later ones are not included.`), scrollingList("Alerts to acknowledge", rows)] };
  } };
  actWithNote({ title: "Acknowledge alerts", label: "Acknowledge", text: ACKNOWLEDGED, line: () => "hw alert ack PATTERN", preview, done, run: acknowledgeListed });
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
  const text = "Its alarms end, and it leaves the device list until it sends a valid reading. A polled device stays listed as failed until it is deleted from its stage. Its history is kept.";
  const preview = { load: async () => {
    const { devices } = await get(`v1/devices?${new URLSearchParams({ key: escapeGlob(key) })}`);
    const value = Math.max(0, ...devices.map(({ at }) => at)), failed = devices.find(({ reason }) => reason);
    return { value, node: h("p", {}, failed ? `It is ${failed.state}: ${failed.reason}.` : value ? ["It is not known to have failed. Its last record: ", age(value)] : "It is not in the device list.") };
  } };
  return button("Retire …", line, () => actWithNote({ title: `Retire ${key}`, label: "Retire", text, line: () => line, preview, done,
    run: ({ send, previewed }, note) => send("v1/retirements", { key, note, last_at: previewed }).then(() => `Retired ${key}`) }));
}
