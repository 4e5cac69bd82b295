// One span, point and record, sent where OTEL_EXPORTER_OTLP_* say.
const { diag, DiagConsoleLogger, DiagLogLevel, metrics, trace } = require("@opentelemetry/api");
const { logs } = require("@opentelemetry/api-logs");
const { NodeSDK } = require("@opentelemetry/sdk-node");

diag.setLogger(new DiagConsoleLogger(), DiagLogLevel.ERROR);
const sdk = new NodeSDK({ autoDetectResources: false });
sdk.start();
trace.getTracer("shop").startActiveSpan("checkout", (span) => {
  metrics.getMeter("shop").createCounter("orders").add(3);
  logs.getLogger("shop").emit({ body: "paid 5 €" });
  span.end();
});
sdk.shutdown();
