//! OpenTelemetry's standard variables, and which of their values a member follows.

/// Returns why a member ignores a variable, which is given without `OTEL_`. Returns `None` if the variable has its
/// standard effect. An empty one counts as not set.
pub fn why_ignored(name: &str, value: &str) -> Option<&'static str> {
    let is = |known: &[&str]| known.iter().any(|known| value.eq_ignore_ascii_case(known));
    // Each setting of the exporter has a second variable that applies only to traces.
    let (is_followed, why) = match &*name.replace("OTLP_TRACES_", "OTLP_") {
        "SERVICE_NAME" => return None,
        "RESOURCE_ATTRIBUTES" | "EXPORTER_OTLP_HEADERS" => {
            (value.split_terminator(',').all(|entry| entry.contains('=')), "each entry must be NAME=VALUE")
        }
        "SDK_DISABLED" => (is(&["true", "false"]), "it must be true or false"),
        "TRACES_EXPORTER" => (is(&["otlp", "none"]), "it must be otlp or none"),
        "METRICS_EXPORTER" | "LOGS_EXPORTER" => (is(&["none"]), "only traces are exported"),
        "PROPAGATORS" => (is(&["tracecontext"]), "only the header traceparent is read"),
        "EXPORTER_OTLP_COMPRESSION" => (is(&["gzip", "none"]), "it must be gzip or none"),
        "EXPORTER_OTLP_PROTOCOL" => (is(&["grpc"]), "spans are sent over gRPC"),
        "EXPORTER_OTLP_INSECURE" => (is(&["true"]), "spans are sent without TLS"),
        "EXPORTER_OTLP_ENDPOINT" => (false, "Quorate reads QUORATE_OTLP_ENDPOINT"),
        "TRACES_SAMPLER" | "TRACES_SAMPLER_ARG" => (false, "Quorate reads QUORATE_OTLP_SAMPLE_RATE"),
        _ => (false, "docs/metrics.md lists those that apply"),
    };
    (!is_followed && !value.is_empty()).then_some(why)
}
