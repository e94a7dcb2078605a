"""The library of Prometheus reads the metrics as they were meant."""

from prometheus_client.parser import text_string_to_metric_families

from ringipam.server.exposition import Metric, page


def test_any_text_and_any_number_survive() -> None:
    text = 'a "quoted" \\n,\nsecond line} \\ ü'
    gauge = Metric("addresses", text).add(2**80, pool=text, value="").add(0.25)

    [family] = text_string_to_metric_families(page([gauge]).decode())

    assert (family.name, family.type, family.documentation) == ("addresses", "gauge", text)
    assert [(sample.labels, sample.value) for sample in family.samples] == [
        ({"pool": text, "value": ""}, 2**80),
        ({}, 0.25),
    ]


def test_counters_and_histograms_have_their_types_even_without_samples() -> None:
    counter = Metric("requests_total", "Requests.", "counter")
    histogram = Metric("seconds", "Times.", "histogram").add(3, "_bucket", le="+Inf").add(3, "_count")

    families = text_string_to_metric_families(page([counter, histogram]).decode())

    assert [(family.name, family.type, [sample.name for sample in family.samples]) for family in families] == [
        ("requests", "counter", []),
        ("seconds", "histogram", ["seconds_bucket", "seconds_count"]),
    ]
