// Instruments a Node.js application. It runs in the container, through `--require` in NODE_OPTIONS.
//
// An instrumentation is loaded when its library is, and an exporter at the first export, which keeps the start short.
// An application that has an SDK installed is left alone, and a failure here never stops one. No signal is handled.

const fs = require("fs");
const Module = require("module");
const path = require("path");

/** The instrumentation of each package, by its name in OTEL_NODE_DISABLED_INSTRUMENTATIONS. */
const INSTRUMENTATIONS = new Map([
  ..."amqplib connect express graphql ioredis kafkajs knex koa mongodb mysql mysql2 pg redis restify tedious"
    .split(" ")
    .map((name) => [name, name]),
  ["@grpc/grpc-js", "grpc"],
  ["@hapi/hapi", "hapi"],
  ["@nestjs/core", "nestjs-core"],
  ["@redis/client", "redis"],
  ["pg-pool", "pg"],
]);
const PACKAGE_NAME = /^(@[^/]+\/)?[^/]+/;
/** Package managers, watchers and bundlers, which only start or serve the application. */
const TOOL = /\/(npm|npx|yarn|yarnpkg|pnpm|corepack|nodemon|tsc|tsx|vite|webpack|ng)(-cli|-[\d.]+)?(\.[cm]?js)?$/;

const otel = (name) => require(`@opentelemetry/${name}`);
const report = (message) => process.stderr.write(`opentelemetry: ${message}\n`);
const listed = (variable) => (process.env[variable] || "").split(/[\s,]+/).filter(Boolean);

/** Returns why this process cannot be instrumented, if so. */
function findObstacle() {
  const [major, minor] = process.versions.node.split(".").map(Number);
  if (!(major > 20 || (major === 20 && minor >= 6) || (major === 18 && minor >= 19))) {
    return "it needs Node.js 18.19, 20.6 or later";
  }
  if (process.env.OTEL_EXPORTER_OTLP_PROTOCOL === "grpc") {
    return "OTEL_EXPORTER_OTLP_PROTOCOL is grpc, and only HTTP is supported";
  }
  const directories = [process.cwd(), path.dirname(process.argv[1])].flatMap(Module._nodeModulePaths);
  const sdk = ["sdk-node", "sdk-trace-node", "sdk-trace-base", "sdk-trace", "auto-instrumentations-node"].find((name) =>
    directories.some((directory) => fs.existsSync(`${directory}/@opentelemetry/${name}`)),
  );
  return sdk && `the application has its own @opentelemetry/${sdk}`;
}

function isExported(signal) {
  const variable = `OTEL_${signal}_EXPORTER`;
  const names = listed(variable);
  if (names.some((name) => name !== "otlp" && name !== "none")) report(`${variable}: only otlp and none are supported`);
  return names.length === 0 || names.includes("otlp");
}

function lazyExporter(create) {
  let exporter;
  return {
    export(items, done) {
      exporter = exporter || create();
      exporter.export(items, done);
    },
    forceFlush: async () => exporter && exporter.forceFlush(),
    shutdown: async () => exporter && exporter.shutdown(),
  };
}

function startSdk() {
  const { defaultResource, detectResources, envDetector, resourceFromAttributes } = otel("resources");
  const resource = defaultResource()
    .merge(detectResources({ detectors: [envDetector] }))
    .merge(resourceFromAttributes({ "sextant.injected": "true" })); // for which the explorer asks for a sign-in
  const { BatchSpanProcessor, NodeTracerProvider } = otel("sdk-trace-node");
  const spans = lazyExporter(() => new (otel("exporter-trace-otlp-proto").OTLPTraceExporter)());
  const spanProcessors = isExported("TRACES") ? [new BatchSpanProcessor(spans)] : [];
  const providers = [new NodeTracerProvider({ resource, spanProcessors })];
  providers[0].register();
  if (isExported("METRICS")) {
    const { MeterProvider, PeriodicExportingMetricReader } = otel("sdk-metrics");
    const exporter = lazyExporter(() => new (otel("exporter-metrics-otlp-proto").OTLPMetricExporter)());
    const exportIntervalMillis = Number(process.env.OTEL_METRIC_EXPORT_INTERVAL) || 60000;
    const readers = [new PeriodicExportingMetricReader({ exporter, exportIntervalMillis })];
    providers.push(new MeterProvider({ resource, readers }));
    otel("api").metrics.setGlobalMeterProvider(providers[1]);
  }
  process.once("beforeExit", () => {
    for (const provider of providers) provider.shutdown().catch((error) => report(`not exported: ${error.message}`));
  });
}

const attempted = new Set(listed("OTEL_NODE_DISABLED_INSTRUMENTATIONS"));
const enabled = listed("OTEL_NODE_ENABLED_INSTRUMENTATIONS");

function instrument(name) {
  if (attempted.has(name) || (enabled.length > 0 && !enabled.includes(name))) return;
  attempted.add(name);
  try {
    const exported = otel(`instrumentation-${name}`);
    new exported[Object.keys(exported).find((key) => key.endsWith("Instrumentation"))]();
  } catch (error) {
    report(`${name} is not instrumented: ${error.message}`);
  }
}

/**
 * Instruments libraries as they load. The instrumentations hook `require`, which `import` bypasses, so a CommonJS file
 * that is imported is required as well. That needs no loader thread, and all these libraries are CommonJS.
 */
function observeLoads() {
  const load = Module._load;
  Module._load = function (request, ...rest) {
    const name = PACKAGE_NAME.exec(String(request).split("/node_modules/").pop());
    const instrumentation = name && INSTRUMENTATIONS.get(name[0]);
    if (instrumentation) instrument(instrumentation);
    const exported = load.call(this, request, ...rest);
    const [parent, isMain] = rest;
    const module = Module._cache[request];
    if (!instrumentation || parent || isMain || !module) return exported;
    module.exports = Module.createRequire(request)(request);
    return module.exports;
  };
}

function start() {
  const isApplication = process.argv[1] && !TOOL.test(process.argv[1]) && require("worker_threads").isMainThread;
  if (!isApplication || /^true$/i.test(process.env.OTEL_SDK_DISABLED || "")) return;
  const obstacle = findObstacle();
  if (obstacle) throw new Error(obstacle);
  startSdk();
  instrument("http");
  instrument("undici");
  require("http");
  require("https");
  Module.syncBuiltinESMExports();
  observeLoads();
}

try {
  start();
} catch (error) {
  report(`not instrumented: ${error.message}`);
}
