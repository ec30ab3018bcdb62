// A node-opcua server on loopback, with the limits in its JSON argument. See node_opcua.py.
// Plant has four folders of 120 constants. Counter increases every `stepMs`.

import { appendFileSync } from "node:fs";
import { DataType, DataValue, OPCUACertificateManager, OPCUAServer, StatusCodes } from "node-opcua";

const limits = JSON.parse(process.argv[2]);
const certificates = (rootFolder) =>
  new OPCUACertificateManager({ rootFolder, automaticallyAcceptUnknownCertificate: true });
const server = new OPCUAServer({
  host: "127.0.0.1",
  hostname: "127.0.0.1",
  port: limits.port,
  defaultSecureTokenLifetime: limits.channelMs,
  serverCapabilities: { ...limits, operationLimits: limits },
  serverCertificateManager: certificates("server"),
  userCertificateManager: certificates("users"),
  userManager: { isValidUser: (name, password) => name === "reader" && password === "secret" },
});
await server.initialize();

const { addressSpace } = server.engine;
const namespace = addressSpace.registerNamespace("urn:example:plant");

function addVariable(parent, name, id, value) {
  const variable = namespace.addVariable({
    componentOf: parent,
    browseName: name,
    nodeId: `s=${id}`,
    dataType: "Double",
    minimumSamplingInterval: limits.samplingMs ?? 0,
  });
  variable.setValueFromSource({ dataType: DataType.Double, value });
  return variable;
}

function addFolder(parent, name) {
  return namespace.addFolder(parent, { browseName: name, nodeId: `s=${name}` });
}

const plant = addFolder(addressSpace.rootFolder.objects, "Plant");
for (const name of ["A", "B", "C", "D"]) {
  const folder = addFolder(plant, name);
  for (let index = 0; index < 120; index++) addVariable(folder, `v${index}`, `${name}.v${index}`, index);
}

let count = 0;
const counter = addVariable(addFolder(addressSpace.rootFolder.objects, "Moving"), "Counter", "Counter", count);
if (limits.history) {
  // The counter keeps so many values, and each is appended to counter.log with its time.
  addressSpace.installHistoricalDataNode(counter, { maxOnlineValues: limits.history });
  counter.on("value_changed", ({ value, sourceTimestamp }) => {
    appendFileSync("counter.log", `${value.value} ${sourceTimestamp.getTime()}\n`);
  });
}
setInterval(() => {
  count += 1;
  counter.setValueFromSource({ dataType: DataType.Double, value: count });
}, limits.stepMs ?? 200);

if (limits.writable) {
  // Each write request is appended to writes.log. Silent never responds, and Gateway reports a timeout.
  const settings = addFolder(addressSpace.rootFolder.objects, "Settings");
  const add = (name, dataType, value, more = {}) =>
    namespace.addVariable({ componentOf: settings, browseName: name, nodeId: `s=${name}`, dataType, value, ...more });
  const initial = { Boolean: false, String: "", Int64: [0, 0], UInt64: [0, 0], DateTime: new Date(0) };
  const integers = ["SByte", "Byte", "Int16", "UInt16", "Int32", "UInt32"];
  for (const name of [...integers, "Float", "Double", ...Object.keys(initial)]) {
    add(name, name, { dataType: name, arrayType: "Scalar", value: initial[name] ?? 0 });
  }
  const double = { dataType: "Double", value: 1 };
  const withSetter = (set) => ({ timestamped_get: () => new DataValue({ value: double }), timestamped_set: set });
  add("Duration", "Duration", double);
  add("Mode", "ServerState", { dataType: "Int32", value: 0 });
  add("Unset", "Int16");
  add("Array", "Double", { dataType: "Double", arrayType: "Array", value: [1, 2] }, { valueRank: 1 });
  add("ReadOnly", "Double", double, { accessLevel: "CurrentRead" });
  const responses = { Silent: new Promise(() => {}), Gateway: StatusCodes.BadTimeout, Ignoring: StatusCodes.Good };
  for (const [name, response] of Object.entries(responses)) {
    const setter = async (_value) => response;
    add(name, "Double", withSetter(setter), { minimumSamplingInterval: 1000 });
  }
  server.on("request", (request) => {
    for (const { nodeId, value } of request.nodesToWrite ?? []) {
      const hasTime = Boolean(value.sourceTimestamp || value.serverTimestamp);
      const entry = [nodeId.value, DataType[value.value.dataType], value.value.value, hasTime];
      appendFileSync("writes.log", `${JSON.stringify(entry)}\n`);
    }
  });
}

// node-opcua has no options for these limits, so they are applied to the requests.
const revise = {
  BrowseRequest(request) {
    request.requestedMaxReferencesPerNode = limits.pageSize ?? request.requestedMaxReferencesPerNode;
  },
  CreateSubscriptionRequest(request) {
    request.requestedPublishingInterval = limits.publishingMs ?? request.requestedPublishingInterval;
    request.requestedMaxKeepAliveCount = limits.keepAliveCount ?? request.requestedMaxKeepAliveCount;
  },
  CreateMonitoredItemsRequest(request) {
    for (const { requestedParameters } of request.itemsToCreate) {
      requestedParameters.queueSize = limits.queueSize ?? requestedParameters.queueSize;
      if (limits.reportsEveryChange) requestedParameters.samplingInterval = 0;
    }
  },
};
server.on("request", (request) => revise[request.schema.name]?.(request));
server.on("create_session", (session) => {
  session.publishEngine.maxPublishRequestInQueue = limits.publishRequests ?? 100;
});

if (limits.hidden) {
  // MaxNodesPerRead, MaxMonitoredItemsPerCall, MaxBrowseContinuationPoints and MaxMonitoredItemsPerSubscription
  for (const id of [11705, 11714, 2735, 24104]) addressSpace.deleteNode(addressSpace.findNode(`i=${id}`));
}

const browse = addressSpace.browseSingleNode.bind(addressSpace);
addressSpace.browseSingleNode = (nodeId, ...rest) => {
  const result = browse(nodeId, ...rest);
  if (limits.denied && nodeId.value === limits.denied) {
    result.statusCode = StatusCodes.BadUserAccessDenied;
    result.references = [];
  }
  return result;
};

await server.start();
console.log("listening");
process.stdin.on("end", () => process.exit()).resume();
