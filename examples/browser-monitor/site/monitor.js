// Starts the Go module with the settings in this script's data- attributes.
{
  const go = new Go();
  const { collector, service } = document.currentScript.dataset;
  go.env = { OTEL_EXPORTER_OTLP_ENDPOINT: collector, OTEL_SERVICE_NAME: service };
  WebAssembly.instantiateStreaming(fetch("monitor.wasm"), go.importObject).then(({ instance }) => go.run(instance));
}
