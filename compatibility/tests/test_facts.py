"""Tests the comparison of facts, and the facts about documents, metrics and help texts."""

import re
import shutil
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import check
import documents
import facts
import flags
import metrics


def api(path="/a", parameter="p", required=False, field_type="string", schema="A", is_present=True):
    fields = {"properties": {"f": {"type": field_type}}, "required": ["f"] if is_present else []}
    response = {"content": {"application/json": {"schema": {"$ref": f"#/components/schemas/{schema}"}}}}
    parameters = [{"name": parameter, "in": "query", "required": required, "schema": {"type": "string"}}]
    operation = {"operationId": "a", "parameters": parameters, "responses": {"200": response}}
    return documents.openapi({"paths": {path: {"get": operation}}, "components": {"schemas": {schema: fields}}})


def help_facts(options):
    entries = "".join(f".TP\n\\fB\\{form}\\fR\n{text}\n" for form, text in options.items())
    found = flags.options(f".SH NAME\nserf\n.SH OPTIONS\n{entries}.SH OUTPUT\n")
    return [f"{form}: {fact}" for form, text in found for fact in flags.described(form, text)]


def breaks(released, current, equivalents=None):
    return facts.breaks({"section": set(released)}, {"section": set(current)}, equivalents or {})


class Facts(unittest.TestCase):
    def test_changed_document_is_a_break_and_a_new_field_is_not(self):
        def after(document):
            return breaks(documents.fields("a", {"n": 1, "port": 40000}), documents.fields("a", document))

        for document in [{"port": 40000}, {"n": "1", "port": 40000}, {"n": 2, "port": 40000}, {"n": 1, "port": "40000"}]:
            self.assertTrue(after(document), document)
        self.assertEqual(after({"n": 1, "port": 40001, "new": True}), [])

    def test_port_and_id_of_a_service_are_facts_and_the_version_is_not(self):
        released = {"port": 80, "id": "web", "version": "0.1.0"}

        def after(change):
            return breaks(documents.fields("a", released), documents.fields("a", released | change))

        self.assertTrue(after({"port": 81}))
        self.assertTrue(after({"id": "other"}))
        self.assertEqual(after({"version": "0.2.0"}), [])

    def test_no_fact_of_the_program_has_its_version(self):
        for release in check.RELEASES:
            lines = (check.HERE / release / "program.txt").read_text().splitlines()
            self.assertEqual([line for line in lines if re.search(r"'0\.\d+\.\d+'", line)], [])

    def test_changed_route_is_a_break(self):
        changes = {"path": "/b", "parameter": "q", "required": True, "field_type": "integer", "is_present": False}
        for name, value in changes.items():
            self.assertTrue(breaks(api(), api(**{name: value})), name)

    def test_renamed_schema_and_optional_parameter_are_no_breaks(self):
        self.assertEqual(breaks(api(required=True), api(schema="B")), [])

    def test_changed_metric_is_a_break_and_a_new_series_is_not(self):
        page = '# TYPE m gauge\nm{status="alive"} 1\n'
        for old, new in [("m", "n"), ("gauge", "counter"), ("status", "state"), ("alive", "up"), ("}", ',a="b"}')]:
            self.assertTrue(breaks(metrics.prometheus(page), metrics.prometheus(page.replace(old, new))), new)
        self.assertEqual(breaks(metrics.prometheus(page), metrics.prometheus(page + 'm{status="new"} 2\n')), [])
        self.assertTrue(breaks(metrics.statsd("a:1|c"), metrics.statsd("a:1|ms")))

    def test_changed_default_of_a_flag_is_a_break_and_new_wording_is_not(self):
        released = help_facts({"-wait=TIME": "Wait. Default:\n5s."})
        self.assertEqual(released, ["-wait=TIME: has the default 5s"])
        self.assertTrue(breaks(released, help_facts({"-wait=TIME": "Wait. Default: 6s."})))
        self.assertEqual(breaks(released, help_facts({"-wait=TIME": "Pause. Default: 5s.", "-new": "New."})), [])

    def test_equivalent_must_hold_itself(self):
        self.assertEqual(breaks(["a: old"], ["a: new"], {"a: old": "a: new"}), [])
        self.assertTrue(breaks(["a: old"], ["a: other"], {"a: old": "a: new"}))

    def test_edit_of_the_baseline_is_noticed(self):
        for release, checksum in check.RELEASES.items():
            copy = Path(self.enterContext(tempfile.TemporaryDirectory()), "copy")
            shutil.copytree(check.HERE / release, copy)
            self.assertEqual(check.digest(copy), checksum)
            (copy / "crates.txt").write_text("")
            self.assertNotEqual(check.digest(copy), checksum)
