// The state, labels and latest readings of every device. The platform searches and paginates.

import { acknowledge, retire } from "../alert_actions.js";
import { alarmBadge, alertLink, incomplete } from "../alerts.js";
import { loadAlerts } from "../connection.js";
import { labelFilters, selectionOf, stateCounts } from "../device_filters.js";
import { labelList, stateBadge } from "../device_state.js";
import { age, count, h, head, linkTo, many, marked, measured, nothing, pager, searchField, short, span, time } from "../parts.js";
import { silence } from "../silence_dialog.js";
import { trendsLink } from "../trends/state.js";
import { changeButton } from "../write_field.js";

const DEVICES = 30;
const READINGS = 8; // per device, until it is expanded
const WORD_CHARS = 20;
const LAGGING_S = 60; // a reading this much older than the device's newest shows its own age

const signalOf = ({ topic, shared_topic, key, node }, field) => ({ topic: (node && shared_topic) || topic, key, field, node });

function readingOf(device, { field, value, unit, at, state }, alarms) {
  const shown = measured(value, unit), alarm = alarms.find(({ reading }) => reading.field === field);
  return h("div", { class: state === "good" ? alarm?.severity : "outdated" }, h("dt", {}, field), h("dd", { class: value?.length > WORD_CHARS && "long" }, h("a", { href: trendsLink([signalOf(device, field)]), title: `Trend of ${field}` }, shown),
    state !== "good" && (state === "bad" || state !== device.state) && stateBadge(state), device.at - at > LAGGING_S && h("small", {}, age(at)), changeButton(device, { field, value, unit, state, at })));
}

function failureOf({ reason, doubt, since_at, gateway }, alert) {
  if (doubt) return h("p", { class: "soft small" }, `Unconfirmed: ${doubt}.`);
  const handling = alert?.silence ? "silenced" : alert?.taken_by ? `acknowledged by ${alert.taken_by}` : "unacknowledged";
  return reason && h("p", { class: "reason" }, reason, since_at && [" · since ", time(since_at)], alert && [" · ", h("a", { href: alertLink(alert.about) }, gateway ? `gateway alert, ${handling}` : handling)]);
}

/** The ID of the alert for a device's failure. That of an unreachable node is this server's own. */
const alertOf = ({ alert, node }) => (alert && node && !alert.startsWith("node:") ? `${alert}@${node}` : alert);

function row(view, device, alerts) {
  const { key, topic, stage, labels, state } = device;
  const readings = (device.last_readings.length ? device.last_readings : device.readings).filter(({ field }) => !Object.hasOwn(labels, field));
  const alarms = alerts.filter((alert) => alert.reading?.topic === topic && [alert.key, alert.reading.key].includes(key));
  const failure = alerts.find(({ about }) => about === alertOf(device));
  const valued = readings.filter(({ value }) => value !== null), readAt = device.last_readings.length ? Math.max(...valued.map(({ at }) => at)) : device.at;
  const id = JSON.stringify([key, topic, stage, device.node]), name = key || short(stage);
  const expanded = view.keep("expanded", () => new Set()), isOpen = expanded.has(id), done = () => view.draw();
  const signals = readings.slice(0, READINGS).map(({ field }) => signalOf(device, field));
  return h("article", { class: `device is-${state}`, "data-key": id },
    h("div", { class: "what" }, h("h2", {}, h("a", { href: trendsLink(signals) }, marked(name, view.query.filter))),
      h("p", { class: "meta" }, stateBadge(state), valued.length > 0 && h("span", {}, state === "disconnected" && "last value ", age(readAt)), device.node && h("span", {}, device.node),
        device.silenced_until_at && h("span", {}, "silenced until ", time(device.silenced_until_at), ` by ${device.silenced_by}`), alarms.map(alarmBadge))),
    h("div", { class: "readings" }, h("dl", { class: "figures" }, (isOpen ? readings : readings.slice(0, READINGS)).map((entry) => readingOf({ ...device, at: readAt }, entry, alarms))), failureOf(device, failure)),
    h("div", { class: "device-labels" }, labelList(labels)),
    h("button", { type: "button", class: "quiet", "aria-expanded": String(isOpen), onclick: () => { if (!expanded.delete(id)) expanded.add(id); done(); } },
      !isOpen && readings.length > READINGS ? `${count(readings.length - READINGS)} more` : "Details"),
    isOpen && h("div", { class: "details tools" }, failure?.raised_at && acknowledge(failure, done), key && [silence({ key, labels }, done), retire(key, done)],
      h("p", { class: "soft small" }, `From ${device.source} through `, h("a", { href: linkTo(stage) }, short(stage)), " to ", h("a", { href: `#/topics/${encodeURIComponent(topic)}` }, topic),
        device.interval_s > 0 && `, about every ${span(device.interval_s)}`)));
}

export async function page(view) {
  view.refresh({ every_s: 2 });
  const { search, selectors, terms, state } = selectionOf(view), offset = Number(view.query.offset) || 0;
  const query = new URLSearchParams([...Object.entries({ search, state, order: "state", offset, limit: DEVICES }), ...selectors.map((selector) => ["label", selector])]);
  const response = await view.get(`v1/devices?${query}`);
  const { devices, total, omitted } = response, isFiltered = search || state || selectors.length > 0;
  const { alerts = [] } = devices.length ? await loadAlerts({ keys: [...new Set([...devices.map(({ key }) => key), ...devices.map(alertOf).filter(Boolean)])] }) : {};
  return [head("Devices", many(total, isFiltered ? "matching device" : "device"), searchField(view, "Search devices", "Name, label or state"), labelFilters(view, response.labels),
    (terms || selectors.length > 0) && silence({ selectors, terms }, () => view.draw())),
  stateCounts(view, response.states),
  incomplete(response), omitted > 0 && h("p", { class: "warn" }, "The device list is full, so the devices that have been silent longest are missing."),
  h("section", { class: "panel", "aria-label": "Devices" }, devices.length ? devices.map((device) => row(view, device, alerts))
    : isFiltered || offset ? nothing("No matching devices.") : nothing("No devices yet.", "They appear when a stage receives readings over MQTT, Modbus, OPC UA or HTTP."), pager(view, offset, DEVICES, total)),
  h("p", { class: "soft small" }, "Values that programs set are under ", h("a", { href: "#/values" }, "Live values"), ".")];
}
