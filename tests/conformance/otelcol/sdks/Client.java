import io.opentelemetry.exporter.otlp.http.logs.OtlpHttpLogRecordExporter;
import io.opentelemetry.exporter.otlp.http.metrics.OtlpHttpMetricExporter;
import io.opentelemetry.exporter.otlp.http.trace.OtlpHttpSpanExporter;
import io.opentelemetry.exporter.otlp.logs.OtlpGrpcLogRecordExporter;
import io.opentelemetry.exporter.otlp.metrics.OtlpGrpcMetricExporter;
import io.opentelemetry.exporter.otlp.trace.OtlpGrpcSpanExporter;
import io.opentelemetry.sdk.logs.SdkLoggerProvider;
import io.opentelemetry.sdk.logs.export.BatchLogRecordProcessor;
import io.opentelemetry.sdk.metrics.SdkMeterProvider;
import io.opentelemetry.sdk.metrics.export.PeriodicMetricReader;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.BatchSpanProcessor;

/** One span, point and record, sent where OTEL_EXPORTER_OTLP_* say. */
class Client {
  public static void main(String[] arguments) {
    var url = System.getenv("OTEL_EXPORTER_OTLP_ENDPOINT");
    var packing = System.getenv("OTEL_EXPORTER_OTLP_COMPRESSION");
    var grpc = System.getenv("OTEL_EXPORTER_OTLP_PROTOCOL").equals("grpc");
    var spans = grpc
        ? OtlpGrpcSpanExporter.builder().setEndpoint(url).setCompression(packing).build()
        : OtlpHttpSpanExporter.builder().setEndpoint(url + "/v1/traces").setCompression(packing).build();
    var points = grpc
        ? OtlpGrpcMetricExporter.builder().setEndpoint(url).setCompression(packing).build()
        : OtlpHttpMetricExporter.builder().setEndpoint(url + "/v1/metrics").setCompression(packing).build();
    var records = grpc
        ? OtlpGrpcLogRecordExporter.builder().setEndpoint(url).setCompression(packing).build()
        : OtlpHttpLogRecordExporter.builder().setEndpoint(url + "/v1/logs").setCompression(packing).build();
    try (var traces = SdkTracerProvider.builder().addSpanProcessor(BatchSpanProcessor.builder(spans).build()).build();
        var metrics = SdkMeterProvider.builder().registerMetricReader(PeriodicMetricReader.create(points)).build();
        var logs = SdkLoggerProvider.builder().addLogRecordProcessor(BatchLogRecordProcessor.builder(records).build()).build()) {
      var span = traces.get("shop").spanBuilder("checkout").startSpan();
      try (var current = span.makeCurrent()) {
        metrics.get("shop").counterBuilder("orders").build().add(3);
        logs.get("shop").logRecordBuilder().setBody("paid 5 \u20ac").emit();
      }
      span.end();
    }
  }
}
