"""Tests the comparison of facts, and the facts about routes, metrics, settings and commands."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import check
import cluster
import flags
import metrics
import routes
import settings


def api(path="/a", parameter="p", required=False, field_type="string", schema="A", is_present=True):
    fields = {"properties": {"f": {"type": field_type}}, "required": ["f"] if is_present else []}
    response = {"content": {"application/json": {"schema": {"$ref": f"#/components/schemas/{schema}"}}}}
    parameters = [{"name": parameter, "in": "query", "required": required, "schema": {"type": "string"}}]
    operation = {"operationId": "a", "parameters": parameters, "responses": {"200": response}}
    return routes.observe({"paths": {path: {"get": operation}}, "components": {"schemas": {schema: fields}}})


def help_facts(options):
    entries = "".join(f".TP\n\\fB\\{form}\\fR\n{text}\n" for form, text in options.items())
    found = flags.options(f".SH NAME\nserf\n.SH OPTIONS\n{entries}.SH OUTPUT\n")
    return [f"{form}: {fact}" for form, text in found for fact in flags.described(form, text)]


def breaks(released, current, deliberate=()):
    return check.faults(set(released), set(current), set(deliberate))


class Facts(unittest.TestCase):
    def test_changed_field_is_a_break_and_a_new_field_or_value_is_not(self):
        def facts(document):
            return [f"{path}: is {kind}" for path, kind in cluster.fields(document)]

        released = facts({"members": [{"port": 80}]})
        for document in [{"members": []}, {"members": [{"port": "80"}]}, {"members": [{"port": None}]}]:
            self.assertTrue(breaks(released, facts(document)), document)
        self.assertEqual(breaks(released, facts({"members": [{"port": 81, "new": True}]})), [])

    def test_changed_route_is_a_break(self):
        changes = {"path": "/b", "parameter": "q", "required": True, "field_type": "integer", "is_present": False}
        for name, value in changes.items():
            self.assertTrue(breaks(api(), api(**{name: value})), name)

    def test_renamed_schema_is_no_break(self):
        self.assertEqual(breaks(api(), api(schema="B")), [])

    def test_changed_metric_is_a_break_and_a_new_series_is_not(self):
        page = '# TYPE m gauge\nm{status="alive"} 1\n'
        for old, new in [("m", "n"), ("gauge", "counter"), ("status", "state"), ("}", ',a="b"}')]:
            self.assertTrue(breaks(metrics.prometheus(page), metrics.prometheus(page.replace(old, new))), new)
        self.assertEqual(breaks(metrics.prometheus(page), metrics.prometheus(page + 'm{status="new"} 2\n')), [])
        self.assertTrue(breaks(metrics.statsd("a:1|c"), metrics.statsd("a:1|ms")))

    def test_changed_default_of_a_flag_is_a_break_and_new_wording_is_not(self):
        released = help_facts({"-wait=TIME": "Wait. Default:\n5s."})
        self.assertEqual(released, ["-wait=TIME: has the default 5s"])
        self.assertTrue(breaks(released, help_facts({"-wait=TIME": "Wait. Default: 6s."})))
        self.assertEqual(breaks(released, help_facts({"-wait=TIME": "Pause. Default: 5s.", "-new": "New."})), [])

    def test_changed_default_of_a_setting_is_a_break_and_new_wording_is_not(self):
        row = "| `wait` | duration | 5s | yes | how long to wait |"
        for old, new in [("5s", "6s"), ("yes", "–"), ("duration", "number")]:
            self.assertTrue(breaks(settings.documented(row), settings.documented(row.replace(old, new))), new)
        self.assertEqual(breaks(settings.documented(row), settings.documented(row.replace("how long", "time"))), [])

    def test_deliberate_break_excuses_only_its_own_fact(self):
        self.assertEqual(breaks(["a: old"], ["a: new"], ["a: old"]), [])
        self.assertEqual(breaks(["a: old", "b: old"], ["b: new"], ["a: old"]), ["- b: old\n+ b: new"])

    def test_deliberate_break_must_be_a_break_and_have_a_reason(self):
        self.assertTrue(breaks(["a: old"], ["a: old"], ["a: old"]))
        self.assertEqual(check.deliberate_breaks('[[break]]\nfacts = ["a: old"]\nreason = "Safer."'), {"a: old"})
        with self.assertRaises(SystemExit):
            check.deliberate_breaks('[[break]]\nfacts = ["a: old"]')
