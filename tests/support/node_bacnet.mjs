// BACnet/IP devices for tests. Each line on stdin is a command, and gets one line of JSON; see node_bacnet.py.
import { createSocket } from "node:dgram";
import { EventEmitter, once } from "node:events";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const require = createRequire(import.meta.url);
const bacnet = require("@bacnet-js/client");
const library = require.resolve("@bacnet-js/client").replace("index.js", "lib");
const [apdu, bvlc, npdu] = ["apdu", "bvlc", "npdu"].map((name) => require(`${library}/${name}.js`));
const { ApplicationTag: Tag, ObjectType: Type, PropertyIdentifier: Property, EngineeringUnits: Unit } = bacnet;
const { AbortReason, BvlcResultPurpose, ErrorClass, ErrorCode, PduType, RejectReason, ASN1_ARRAY_ALL } = bacnet;

const DEFAULTS = {
  instance: 1234,
  host: "127.0.0.1",
  port: 0,
  multiple: "yes", // or how ReadPropertyMultiple fails: "reject", "error", "ignore", or "strict" for any bad property
  apdu: 1476,
  overflow: "abort", // or "ignore"
  wildcard: true,
  further: 0, // analog values from instance 100, each with half of its instance as the value
  station: null, // {net, adr}: the socket is a router, and the device is behind it
  announce: null, // the address to which I-Am is broadcast; otherwise it goes to the sender
  lose: 0, // so many first requests
  busy: 0, // so many first ReadPropertyMultiple requests are aborted
  write: "yes", // or how WriteProperty ends: "deny", or after it has taken effect, "ignore" or "abort"
  commands: {}, // the initial priority array of analog-output:1, by priority
};
const [IN_ALARM, FAULT, OVERRIDDEN, OUT_OF_SERVICE] = [1, 2, 4, 8];
const OPEN_LOOP = 4;
const OBJECTS = [
  [Type.ANALOG_INPUT, 1, Tag.REAL, 21.3, { name: "Zuluft Süd", unit: Unit.DEGREES_CELSIUS, description: "Supply air" }],
  [Type.ANALOG_OUTPUT, 1, Tag.REAL, 0.1, { unit: Unit.PERCENT }],
  [Type.ANALOG_VALUE, 4194302, Tag.REAL, -1234.56, { unit: Unit.PASCALS }],
  [Type.LARGE_ANALOG_VALUE, 1, Tag.DOUBLE, 123456789.12345679, { unit: Unit.KILOWATT_HOURS }],
  [Type.PULSE_CONVERTER, 1, Tag.REAL, 7.5, { unit: Unit.IMPERIAL_GALLONS }],
  [Type.INTEGER_VALUE, 1, Tag.SIGNED_INTEGER, -70000, { unit: Unit.NO_UNITS }],
  [Type.POSITIVE_INTEGER_VALUE, 1, Tag.UNSIGNED_INTEGER, 200, { unit: 9999 }],
  [Type.ACCUMULATOR, 1, Tag.UNSIGNED_INTEGER, 4000000000, { unit: Unit.KILOWATT_HOURS }],
  [Type.BINARY_INPUT, 1, Tag.ENUMERATED, 0],
  [Type.BINARY_OUTPUT, 1, Tag.ENUMERATED, 1],
  [Type.BINARY_VALUE, 1, Tag.ENUMERATED, 1],
  [Type.MULTI_STATE_INPUT, 1, Tag.UNSIGNED_INTEGER, 1],
  [Type.MULTI_STATE_OUTPUT, 1, Tag.UNSIGNED_INTEGER, 2],
  [Type.MULTI_STATE_VALUE, 1, Tag.UNSIGNED_INTEGER, 3],
  [Type.ANALOG_INPUT, 2, Tag.REAL, 95, { flags: IN_ALARM }],
  [Type.ANALOG_INPUT, 3, Tag.REAL, -50, { flags: IN_ALARM | FAULT, reliability: OPEN_LOOP }],
  [Type.ANALOG_INPUT, 4, Tag.REAL, 18, { flags: OVERRIDDEN }],
  [Type.ANALOG_INPUT, 5, Tag.REAL, 19, { flags: OUT_OF_SERVICE }],
  [Type.ANALOG_INPUT, 6, Tag.REAL, 20, { flags: null }],
  [Type.ANALOG_INPUT, 7, Tag.REAL, Number.NaN],
  [Type.ANALOG_INPUT, 8, Tag.CHARACTER_STRING, "12"],
  [Type.BINARY_INPUT, 2, Tag.ENUMERATED, 2],
  [Type.SCHEDULE, 1, Tag.REAL, 1],
];

const one = (type, value) => (value === undefined ? undefined : [{ type, value }]);
const failure = (errorClass, errorCode) => [{ value: { type: "BacnetError", errorClass, errorCode } }];
const errorIn = (values) => (values[0].value?.type === "BacnetError" ? values[0].value : null);

function objectsOf(settings) {
  const instances = Array.from({ length: settings.further }, (_, n) => 100 + n);
  const further = instances.map((instance) => [Type.ANALOG_VALUE, instance, Tag.REAL, instance / 2]);
  const objects = new Map();
  const device = { type: Type.DEVICE, instance: settings.instance };
  const list = [device];
  for (const [type, instance, tag, value, more = {}] of [...OBJECTS, ...further]) {
    list.push({ type, instance });
    const flags = more.flags === null ? undefined : { bitsUsed: 4, value: [more.flags ?? 0] };
    objects.set(`${type}:${instance}`, {
      [Property.OBJECT_NAME]: one(Tag.CHARACTER_STRING, more.name ?? `Object ${type}.${instance}`),
      [Property.DESCRIPTION]: one(Tag.CHARACTER_STRING, more.description),
      [Property.PRESENT_VALUE]: one(tag, value),
      [Property.STATUS_FLAGS]: one(Tag.BIT_STRING, flags),
      [Property.RELIABILITY]: one(Tag.ENUMERATED, more.reliability),
      [Property.UNITS]: one(Tag.ENUMERATED, more.unit),
    });
  }
  const properties = {
    [Property.OBJECT_IDENTIFIER]: one(Tag.OBJECTIDENTIFIER, device),
    [Property.OBJECT_NAME]: one(Tag.CHARACTER_STRING, `AHU ${settings.instance}`),
    [Property.VENDOR_NAME]: one(Tag.CHARACTER_STRING, "Acme"),
    [Property.MODEL_NAME]: one(Tag.CHARACTER_STRING, "X200"),
    [Property.OBJECT_LIST]: list.map((value) => ({ type: Tag.OBJECTIDENTIFIER, value })),
  };
  objects.set(`${Type.DEVICE}:${settings.instance}`, properties);
  if (settings.wildcard) objects.set(`${Type.DEVICE}:4194303`, properties);
  return objects;
}

// The library's transport, with the size limit of a small device, and optionally a router in front of it.
class Transport extends EventEmitter {
  constructor(socket, settings) {
    super();
    this.socket = socket;
    this.settings = settings;
    socket.on("message", (datagram, from) => this.receive(datagram, `${from.address}:${from.port}`));
  }

  open() {}

  getMaxPayload() {
    return 60000;
  }

  receive(datagram, sender) {
    if (this.settings.lose-- > 0) return;
    const { destination } = npdu.decode(datagram, 4);
    const { station } = this.settings;
    if (station && destination?.net !== 0xffff) {
      if (destination && destination.net !== station.net) return this.rejectNetwork(destination.net, sender);
      if (`${destination?.adr}` !== `${station.adr}`) return;
    }
    this.emit("message", datagram, sender);
  }

  rejectNetwork(net, receiver) {
    const header = { buffer: Buffer.alloc(20), offset: 4 };
    const type = bacnet.NetworkLayerMessageType.REJECT_MESSAGE_TO_NETWORK;
    npdu.encode(header, bacnet.NpduControlBit.NETWORK_LAYER_MESSAGE, null, null, 0, type);
    this.transmit(header, Buffer.from([1, net >> 8, net & 0xff]), receiver);
  }

  send(buffer, end, receiver) {
    const message = buffer.subarray(4 + npdu.decode(buffer, 4).len, end);
    if (message.length <= this.settings.apdu) this.sendApdu(message, receiver);
    else if (this.settings.overflow === "abort") {
      this.refuse(PduType.ABORT | 1, message[1], AbortReason.SEGMENTATION_NOT_SUPPORTED, receiver);
    }
  }

  refuse(type, invokeId, reason, receiver) {
    const message = { buffer: Buffer.alloc(3), offset: 0 };
    apdu.encodeAbort(message, type, invokeId, reason);
    this.sendApdu(message.buffer, receiver);
  }

  sendApdu(message, receiver) {
    const header = { buffer: Buffer.alloc(40), offset: 4 };
    npdu.encode(header, 0, null, this.settings.station);
    this.transmit(header, message, receiver);
  }

  transmit(header, body, receiver) {
    const datagram = Buffer.concat([header.buffer.subarray(0, header.offset), body]);
    bvlc.encode(datagram, BvlcResultPurpose.ORIGINAL_UNICAST_NPDU, datagram.length);
    const [host, port] = receiver.split(":");
    this.socket.send(datagram, Number(port), host);
  }
}

// Outputs have a priority array. Other objects take each value, whatever its priority.
function applyWrite(object, type, value, priority) {
  if (![Type.ANALOG_OUTPUT, Type.BINARY_OUTPUT, Type.MULTI_STATE_OUTPUT].includes(type)) {
    if (value.type !== Tag.NULL) object[Property.PRESENT_VALUE] = [value];
    return;
  }
  object[Property.RELINQUISH_DEFAULT] ??= object[Property.PRESENT_VALUE];
  object[Property.PRIORITY_ARRAY] ??= Array(16).fill({ type: Tag.NULL, value: null });
  object[Property.PRIORITY_ARRAY][priority - 1] = value;
  const active = object[Property.PRIORITY_ARRAY].find((slot) => slot.type !== Tag.NULL);
  object[Property.PRESENT_VALUE] = active ? [active] : object[Property.RELINQUISH_DEFAULT];
}

const requestsByPort = new Map();
const writesByPort = new Map();

async function start(settings) {
  const socket = createSocket({ type: "udp4", reuseAddr: settings.port > 0 });
  socket.bind(settings.port, settings.host);
  await once(socket, "listening");
  if (settings.announce) socket.setBroadcast(true);
  const transport = new Transport(socket, settings);
  const client = new bacnet.default({ transport });
  const objects = objectsOf(settings);
  const requests = [];
  const writes = [];
  for (const [priority, value] of Object.entries(settings.commands)) {
    applyWrite(objects.get(`${Type.ANALOG_OUTPUT}:1`), Type.ANALOG_OUTPUT, { type: Tag.REAL, value }, priority);
  }

  function read({ type, instance }, { id, index }) {
    const object = objects.get(`${type}:${instance}`);
    if (!object) return failure(ErrorClass.OBJECT, ErrorCode.UNKNOWN_OBJECT);
    if (!object[id]) return failure(ErrorClass.PROPERTY, ErrorCode.UNKNOWN_PROPERTY);
    if (index === ASN1_ARRAY_ALL) return object[id];
    return index === 0 ? one(Tag.UNSIGNED_INTEGER, object[id].length) : [object[id][index - 1]];
  }

  client.on("readProperty", ({ header: { sender }, invokeId, service, payload: { objectId, property } }) => {
    requests.push({ service: "single", sender: sender.address });
    const values = read(objectId, property);
    const error = errorIn(values);
    if (error) client.errorResponse(sender, service, invokeId, error.errorClass, error.errorCode);
    else client.readPropertyResponse(sender, invokeId, objectId, property, values);
  });
  client.on("readPropertyMultiple", ({ header: { sender }, invokeId, service, payload }) => {
    requests.push({ service: "multiple", sender: sender.address });
    const results = payload.properties.map(({ objectId, properties }) => ({
      objectId,
      values: properties.map((property) => ({ property, value: read(objectId, property) })),
    }));
    const error = results.flatMap(({ values }) => values.map(({ value }) => errorIn(value))).find(Boolean);
    if (settings.busy-- > 0) {
      transport.refuse(PduType.ABORT | 1, invokeId, AbortReason.OUT_OF_RESOURCES, sender.address);
    } else if (settings.multiple === "reject") {
      transport.refuse(PduType.REJECT, invokeId, RejectReason.UNRECOGNIZED_SERVICE, sender.address);
    } else if (settings.multiple === "error") {
      client.errorResponse(sender, service, invokeId, ErrorClass.SERVICES, ErrorCode.REJECT_UNRECOGNIZED_SERVICE);
    } else if (settings.multiple === "strict" && error) {
      client.errorResponse(sender, service, invokeId, error.errorClass, error.errorCode);
    } else if (settings.multiple !== "ignore") client.readPropertyMultipleResponse(sender, invokeId, results);
  });
  client.on("writeProperty", ({ header: { sender }, invokeId, service, payload: { objectId, value: write } }) => {
    const name = `${objectId.type}:${objectId.instance}`;
    const [value] = write.value;
    writes.push([name, value.type, value.value, write.priority]);
    if (settings.write === "deny" || write.property.id !== Property.PRESENT_VALUE) {
      return client.errorResponse(sender, service, invokeId, ErrorClass.PROPERTY, ErrorCode.WRITE_ACCESS_DENIED);
    }
    applyWrite(objects.get(name), objectId.type, value, write.priority);
    if (settings.write === "abort") transport.refuse(PduType.ABORT | 1, invokeId, AbortReason.OTHER, sender.address);
    else if (settings.write !== "ignore") client.simpleAckResponse(sender, service, invokeId);
  });
  client.on("whoIs", ({ header: { sender }, payload }) => {
    requests.push({ service: "who-is", sender: sender.address });
    if (settings.instance < payload.lowLimit || settings.instance > payload.highLimit) return;
    const receiver = settings.announce ? { address: settings.announce } : sender;
    client.iAmResponse(receiver, settings.instance, bacnet.Segmentation.NO_SEGMENTATION, 999);
  });
  requestsByPort.set(socket.address().port, requests);
  writesByPort.set(socket.address().port, writes);
  return socket.address().port;
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.start) console.log(JSON.stringify(await start({ ...DEFAULTS, ...command.start })));
  else if (command.writes) console.log(JSON.stringify(writesByPort.get(command.writes)));
  else console.log(JSON.stringify(requestsByPort.get(command.requests).splice(0)));
}
process.exit();
