//! Metrics as text: in OpenMetrics, or in Prometheus's older format.

use std::fmt::{Display, Write};

use axum::http::{HeaderMap, header};

use super::Histogram;

/// The format of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// OpenMetrics 1.0, which Prometheus asks for first.
    OpenMetrics,
    /// Prometheus's text format 0.0.4, which everything else reads.
    Text,
}

impl Format {
    pub(crate) fn requested(headers: &HeaderMap) -> Format {
        Format::accepted(headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()))
    }

    /// The format that a request's `Accept` header prefers; OpenMetrics if it does not say.
    fn accepted(accept: Option<&str>) -> Format {
        let Some(accept) = accept else { return Format::OpenMetrics };
        let [mut open, mut text] = [0.0_f32; 2];
        for range in accept.split(',') {
            let mut parts = range.split(';').map(str::trim);
            let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
            let weight =
                parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
            let (is_open, is_text) = match &*kind {
                "application/openmetrics-text" | "application/*" => (true, false),
                // A browser would save the other format as a file.
                "text/plain" | "text/*" | "text/html" => (false, true),
                "*/*" => (true, true),
                _ => (false, false),
            };
            if is_open {
                open = open.max(weight);
            }
            if is_text {
                text = text.max(weight);
            }
        }
        if text > open { Format::Text } else { Format::OpenMetrics }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// What a metric is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    /// It may fall.
    Gauge,
    /// It grows; its name ends in `_total`.
    Counter,
    /// Counts by size.
    Histogram,
}

/// A page that is being written.
#[derive(Debug)]
pub(crate) struct Page {
    text: String,
    format: Format,
}

impl Page {
    pub(crate) fn new(format: Format) -> Page {
        Page { text: String::new(), format }
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Begins a metric; its samples follow. The name of a counter ends in `_total`.
    pub(crate) fn family(&mut self, name: &str, kind: Type, help: &str) {
        // OpenMetrics names the family of a counter without the ending of its samples.
        let family = match self.format {
            Format::OpenMetrics => name.strip_suffix("_total").unwrap_or(name),
            Format::Text => name,
        };
        let kind = match kind {
            Type::Gauge => "gauge",
            Type::Counter => "counter",
            Type::Histogram => "histogram",
        };
        self.line(format_args!("# HELP {family} {help}"));
        self.line(format_args!("# TYPE {family} {kind}"));
    }

    /// A sample of the metric that was begun last.
    pub(crate) fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(name);
        for (at, (label, of)) in labels.iter().enumerate() {
            self.text.push_str(if at == 0 { "{" } else { "," });
            self.text.push_str(label);
            self.text.push_str("=\"");
            for char in of.chars() {
                match char {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    char => self.text.push(char),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        self.line(format_args!(" {value}"));
    }

    /// A metric with a single sample.
    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Type::Gauge, help);
        self.sample(name, &[], value);
    }

    /// A gauge whose value may have a fraction, and always shows one.
    pub(crate) fn measure(&mut self, name: &str, help: &str, value: f64) {
        self.gauge(name, help, format_args!("{value:?}"));
    }

    /// A counter with a single sample.
    pub(crate) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Type::Counter, help);
        self.sample(name, &[], value);
    }

    /// The text so far; the page goes on.
    pub(crate) fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    /// Counts by size: each sample counts all up to its bound.
    pub(crate) fn histogram(&mut self, name: &str, help: &str, value: &Histogram) {
        self.family(name, Type::Histogram, help);
        let bucket = format!("{name}_bucket");
        let mut count = 0;
        for (bound, in_group) in &value.groups {
            count += in_group;
            let bound = if *bound == f64::MAX { "+Inf".to_owned() } else { format!("{bound:?}") };
            self.sample(&bucket, &[("le", &bound)], count);
        }
        self.sample(&format!("{name}_sum"), &[], format_args!("{:?}", value.sum));
        self.sample(&format!("{name}_count"), &[], count);
    }

    /// The text, complete.
    pub(crate) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }

    fn line(&mut self, rest: std::fmt::Arguments<'_>) {
        // Writing to a string does not fail.
        writeln!(self.text, "{rest}").ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_selects_the_format() {
        for (accept, format) in [
            (None, Format::OpenMetrics),
            (Some("*/*"), Format::OpenMetrics),
            (Some("text/plain"), Format::Text),
            (Some("text/html,application/xhtml+xml,*/*;q=0.8"), Format::Text),
            (
                Some(
                    "application/openmetrics-text;version=1.0.0;q=0.6,\
                     text/plain;version=0.0.4;q=0.3,*/*;q=0.1",
                ),
                Format::OpenMetrics,
            ),
            (
                Some(
                    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
                     encoding=delimited;q=0.7,text/plain;version=0.0.4;q=0.3",
                ),
                Format::Text,
            ),
        ] {
            assert_eq!(Format::accepted(accept), format, "{accept:?}");
        }
    }

    #[test]
    fn formats_differ_in_the_names_of_counters_and_the_end() {
        let page = |format| {
            let mut page = Page::new(format);
            page.counter("a_total", "All", 7_u64);
            page.family("b_seconds", Type::Gauge, "Some");
            page.sample("b_seconds", &[("of", "x\"\\\ny"), ("in", "z")], 0.5);
            page.finish()
        };
        let samples = "b_seconds{of=\"x\\\"\\\\\\ny\",in=\"z\"} 0.5\n";
        assert_eq!(
            page(Format::OpenMetrics),
            format!(
                "# HELP a All\n# TYPE a counter\na_total 7\n\
                 # HELP b_seconds Some\n# TYPE b_seconds gauge\n{samples}# EOF\n"
            )
        );
        assert_eq!(
            page(Format::Text),
            format!(
                "# HELP a_total All\n# TYPE a_total counter\na_total 7\n\
                 # HELP b_seconds Some\n# TYPE b_seconds gauge\n{samples}"
            )
        );
    }
}
