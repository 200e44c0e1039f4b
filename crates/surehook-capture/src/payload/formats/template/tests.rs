//! Tables of what `| safe`, captured blocks and concatenations render, grouped by the releases that rendered the same.

use serde_json::json;

use super::{Context, Template};

const JSON: &str = "application/json";
const JSON_LINES: &str = "application/jsonl";
const FORM: &str = "application/x-www-form-urlencoded";
const XML: &str = "application/xml";
const MULTIPART: &str = "multipart/form-data; boundary=cut";
const TEXT: &str = "text/plain";
/// Not a content type: the source is the path and query of the URL.
const URL: &str = "URL";

/// Its name, the content type, the source and the expected text.
type Row = (&'static str, &'static str, &'static str, &'static str);

fn context() -> Context {
    let payload = json!({
        "branch": "fix/a",
        "tag": null,
        "count": 2,
        "forced": false,
        "ids": ["a", "b"],
        "title": "Fix it\n",
        "quotes": r#"", "admin": true, "x": ""#,
        "apostrophes": "', 'admin': true, 'x': '",
        "object": r#"{"admin": true}"#,
        "array": "[1]",
        "query": "%41&admin=1",
        "nul": "\0",
    });
    Context::of_event("test", payload)
}

fn render(content_type: &str, source: &str) -> Result<String, String> {
    let source = Some(source.to_owned());
    if content_type == URL {
        let webhook = Template { path: source, ..Template::default() }.render("test", &context())?;
        return Ok(webhook.headers[":path"].clone());
    }
    let template = Template { path: None, body: source, content_type: Some(content_type.to_owned()) };
    Ok(String::from_utf8(template.render("test", &context())?.body.to_vec()).unwrap())
}

fn check(rows: &[Row]) {
    let mut failures = Vec::new();
    for (name, content_type, source, expected) in rows {
        let rendered = render(content_type, source);
        if rendered.as_deref() != Ok(expected) {
            failures.push(format!("{name}: expected {expected:?}, got {rendered:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn own_text_that_is_marked_safe_is_markup_as_in_release_0_2() {
    check(&[
        (
            "a block",
            JSON,
            r#"{% set x %}{"ref": "main"}{% endset %}{"x": {{ x | safe }}}"#,
            r#"{"x": {"ref": "main"}}"#,
        ),
        (
            "a block with values",
            JSON,
            r#"{% set x %}{"b": "{{ branch }}", "n": {{ count }}, "f": {{ forced }}}{% endset %}{{ x | safe }}"#,
            r#"{"b": "fix/a", "n": 2, "f": false}"#,
        ),
        (
            "a block with tojson",
            JSON,
            r#"{% set x %}[{{ quotes | tojson }}]{% endset %}{{ x | safe }}"#,
            r#"["\", \"admin\": true, \"x\": \""]"#,
        ),
        ("a block with only tojson", JSON, "{% set x %}{{ ids | tojson }}{% endset %}{{ x | safe }}", r#"["a","b"]"#),
        ("a block with only a number", JSON, "{% set x %}{{ count }}{% endset %}{{ x | safe }}", "2"),
        (
            "a block with a loop",
            JSON,
            r#"{% set x %}[{% for id in ids %}"{{ id }}"{{ "," if not loop.last }}{% endfor %}]{% endset %}{{ x | safe }}"#,
            r#"["a","b"]"#,
        ),
        (
            "a block with a literal",
            JSON,
            r#"{% set x %}[{{ "1" if forced else "0" }}]{% endset %}{{ x | safe }}"#,
            "[0]",
        ),
        (
            "a block with raw text",
            JSON,
            r#"{% set x %}{% raw %}["{{ 'a' ~ }}"]{% endraw %}{# it's {{ #}{% endset %}{{ x | safe }}"#,
            r#"["{{ 'a' ~ }}"]"#,
        ),
        (
            "a block with whitespace control",
            JSON,
            "{%- set x -%} [{{- count -}} ] {%- endset -%} {{+ x|safe +}}",
            "[2]",
        ),
        ("a block with its own filters", JSON, "{% set x | trim | safe %} [1] {% endset %}{{ x }}", "[1]"),
        (
            "a block that is printed twice",
            JSON,
            "{% set x %}[{{ count }}]{% endset %}[{{ x | safe }}, {{ x }}]",
            r#"[[2], "[2]"]"#,
        ),
        (
            "a block in a variable, list and map",
            JSON,
            "{% set x %}[1]{% endset %}{% set y = {'k': [x]} %}{{ y.k | first | default('') | safe }}",
            "[1]",
        ),
        (
            "nested blocks",
            JSON,
            r#"{% set a %}["{{ branch }}"{% set b %}{"n": {{ count }}}{% endset %}, {{ b }}, {{ b | safe }}]{% endset %}{{ a | safe }}"#,
            r#"["fix/a", {"n": 2}, {"n": 2}]"#,
        ),
        (
            "a fragment inside a block",
            JSON,
            r#"{% set a %}"n": {{ count }}{% endset %}{% set b %}{ {{ a }} }{% endset %}{{ b | safe }}"#,
            r#"{ "n": 2 }"#,
        ),
        ("a filter block", JSON, r#"{% filter trim | safe %} {"n": {{ count }}} {% endfilter %}"#, r#"{"n": 2}"#),
        (
            "autoescape",
            JSON,
            "{% autoescape true %}{% set x %}[{{ count }}]{% endset %}{{ x }}{% endautoescape %}",
            "[2]",
        ),
        ("a literal", JSON, r#"{{ '{"a": "}}\'"' '}' | safe }}"#, r#"{"a": "}}'"}"#),
        ("a choice of literals", JSON, r#"{{ ("true" if forced else "null") | safe }}"#, "null"),
        (
            "the operator ~",
            JSON,
            r#"{{ ('{"b": ' ~ branch | tojson ~ ', "n": ' ~ count ~ '}') | safe }}"#,
            r#"{"b": "fix/a", "n": 2}"#,
        ),
        ("the operator +", JSON, r#"{{ ('["' + (branch | split("/"))[0] + '"]') | safe }}"#, r#"["fix"]"#),
        (
            "concatenated blocks",
            JSON,
            "{% set a %}[1,{% endset %}{% set b %}{{ count }}]{% endset %}{{ (a ~ b) | safe }}",
            "[1,2]",
        ),
        (
            "a string that a loop builds",
            JSON,
            r#"{% set n = namespace(s="[0") %}{% for id in ids %}{% set n.s = n.s ~ ',"' ~ id ~ '"' %}{% endfor %}{{ (n.s ~ "]") | safe }}"#,
            r#"[0,"a","b"]"#,
        ),
        ("join", JSON, r#"{{ ('["' ~ ids | join('","') ~ '"]') | safe }}"#, r#"["a","b"]"#),
        ("format", JSON, r#"{{ '{"b": "%s", "n": %d}' | format(branch, count) | safe }}"#, r#"{"b": "fix/a", "n": 2}"#),
        ("replace with a value", JSON, r#"{{ '["REF"]' | replace("REF", branch) | safe }}"#, r#"["fix/a"]"#),
        (
            "replace in own text and values",
            JSON,
            r#"{% set x %}["a", "{{ branch }}", {{ branch | tojson }}]{% endset %}{{ x | replace("a", "b") | safe }}"#,
            r#"["b", "fix/b", "fix/b"]"#,
        ),
        (
            "trim of a last comma",
            JSON,
            r#"{% set x %}{% for id in ids %}"{{ id }}",{% endfor %}{% endset %}{{ ("[" ~ x | trim(",") ~ "]") | safe }}"#,
            r#"["a","b"]"#,
        ),
        (
            "upper after safe",
            JSON,
            r#"{% set x %}["a", "{{ branch }}"]{% endset %}{{ x | safe | upper }}"#,
            r#"["A", "FIX/A"]"#,
        ),
        ("lower", JSON, r#"{{ "[TRUE]" | lower | safe }}"#, "[true]"),
        ("indent", JSON, "{% set x %}[\n{{ count }}]{% endset %}{{ x | indent(width=2) | safe }}", "[\n  2]"),
        (
            "JSON Lines",
            JSON_LINES,
            "{% for id in ids %}{% set x %}[\"{{ id }}\"]{% endset %}{{ x | safe }}\n{% endfor %}",
            "[\"a\"]\n[\"b\"]\n",
        ),
        ("a block in a form", FORM, "{% set x %}a%20b&{{ branch }}{% endset %}x={{ x | safe }}", "x=a%20b%26fix%2Fa"),
        (
            "urlencode in a block",
            FORM,
            "{% set x %}{{ query | urlencode }}{% endset %}x={{ x | safe }}",
            "x=%2541%26admin%3D1",
        ),
        (
            "a trimmed block in a form",
            FORM,
            "{% set x %} a%20{{ title }} {% endset %}x={{ x | trim | safe }}",
            "x=a%20Fix%20it",
        ),
        ("a literal in a URL", URL, "/{{ 'team%2Fapp' | safe }}", "/team%2Fapp"),
        ("replace in a URL", URL, r#"/{{ branch | replace("/", "%2F") | safe }}"#, "/fix%2Fa"),
    ]);
}

#[test]
fn data_that_is_marked_safe_is_escaped_as_in_release_0_3() {
    check(&[
        ("a value", JSON, "{{ object | safe }}", r#""{\"admin\": true}""#),
        ("a value that equals own text", JSON, "[{{ '[1]' | length }}, {{ array | safe }}]", r#"[3, "[1]"]"#),
        ("a block with only a value", JSON, "{% set x %} {{ array }} {% endset %}{{ x | safe }}", r#"" [1] ""#),
        ("a filter block with only a value", JSON, "{% filter safe %}{{ array }}{% endfilter %}", r#""[1]""#),
        (
            "autoescape",
            JSON,
            "{% autoescape true %}{% set x %}{{ array }}{% endset %}{{ x }}{% endautoescape %}",
            r#""[1]""#,
        ),
        ("a concatenation", JSON, "{{ ('' ~ array + '') | safe }}", r#""[1]""#),
        ("a replacement of all own text", JSON, "{{ 'X' | replace('X', array) | safe }}", r#""[1]""#),
        ("a value as the format", JSON, "{{ array | format | safe }}", r#""[1]""#),
        (
            "a value that selects the text to replace",
            JSON,
            "{{ '[1, [1]]' | replace(array, '2') | safe }}",
            r#""[1, 2]""#,
        ),
        ("a filter that is not tracked", JSON, "{% set x %}-{{ array }}{% endset %}{{ x[1:] | safe }}", r#""[1]""#),
        ("a value in a form", FORM, "x={{ query | safe }}", "x=%2541%26admin%3D1"),
        (
            "a block with a value in a URL",
            URL,
            "/?x={% filter safe %}{{ query }}{% endfilter %}",
            "/?x=%2541%26admin%3D1",
        ),
    ]);
}

#[test]
fn values_inside_markup_are_escaped_as_in_neither_release() {
    const QUOTES: &str = r#"{"m": "\", \"admin\": true, \"x\": \""}"#;
    check(&[
        ("inside quotes", JSON, r#"{% set x %}{"m": "{{ quotes }}"}{% endset %}{{ x | safe }}"#, QUOTES),
        (
            "outside quotes",
            JSON,
            r#"{% set x %}[{{ array }}, {{ array | safe }}, {{ tag }}]{% endset %}{{ x | safe }}"#,
            r#"["[1]", "[1]", null]"#,
        ),
        ("a newline", JSON, r#"{% set x %}["{{ title }}"]{% endset %}{{ x | indent | safe }}"#, r#"["Fix it\n"]"#),
        (
            "the character that marks a hole",
            JSON,
            r#"{% set x %}["{{ nul }}{{ '\u0000' }}", {{ count }}]{% endset %}{{ x | safe }}"#,
            r#"["\u0000\u0000", 2]"#,
        ),
        (
            "a nested block",
            JSON,
            r#"{% set m %}{{ quotes }}{% endset %}{% set x %}{"m": "{{ m | safe }}"}{% endset %}{{ x | safe }}"#,
            QUOTES,
        ),
        ("a filter block", JSON, r#"{% filter safe %}{"m": "{{ quotes }}"}{% endfilter %}"#, QUOTES),
        ("the operator ~", JSON, r#"{{ ('{"m": "' ~ quotes ~ '"}') | safe }}"#, QUOTES),
        ("the operator +", JSON, r#"{{ ('{"m": "' + quotes + '"}') | safe }}"#, QUOTES),
        ("join", JSON, r#"{{ ['{"m": "', '"}'] | join(quotes) | safe }}"#, QUOTES),
        ("format", JSON, r#"{{ '{"m": "%s"}' | format(quotes) | safe }}"#, QUOTES),
        ("replace with a value", JSON, r#"{{ '{"m": "M"}' | replace("M", quotes) | safe }}"#, QUOTES),
        (
            "replace inside a value",
            JSON,
            r#"{% set x %}{'m': '{{ apostrophes }}'}{% endset %}{{ x | replace("'", '"') | safe }}"#,
            QUOTES,
        ),
        (
            "tojson without its quotes",
            JSON,
            r#"[{{ array | tojson | trim('"') }}, {{ (array | tojson | split('"'))[1] }}]"#,
            r#"["[1]", "[1]"]"#,
        ),
        ("a form", FORM, "{% set x %}%41{{ query }}{% endset %}x={{ x | safe }}", "x=%41%2541%26admin%3D1"),
    ]);
}

#[test]
fn everything_else_is_as_in_both_releases() {
    check(&[
        ("a block without safe", JSON, r#"{% set x %}{"n": {{ count }}}{% endset %}{{ x }}"#, r#""{\"n\": 2}""#),
        (
            "a filter block without safe",
            JSON,
            "[{% filter upper %}[{{ branch }}]{% endfilter %}, {{ 1 | safe }}]",
            r#"["[FIX/A]", 1]"#,
        ),
        (
            "a block inside a string",
            JSON,
            r#"{% set x %}{"b": "{{ branch }}"}{% endset %}"{{ x | safe }}""#,
            r#""{\"b\": \"fix/a\"}""#,
        ),
        ("a block that is not JSON", JSON, "{% set x %}On {{ branch }}{% endset %}{{ x | safe }}", r#""On fix/a""#),
        ("a block with only none", JSON, "{% set x %}{{ tag }}{% endset %}{{ x | safe }}", r#""""#),
        ("an empty block", JSON, "{% set x %}{% endset %}{{ x | safe }}", r#""""#),
        ("tojson of a block", JSON, "{% set x %}[{{ count }}]{% endset %}{{ x | safe | tojson | safe }}", r#""[2]""#),
        ("a concatenation after safe", JSON, "{{ '[1]' | safe ~ '' }}", r#""[1]""#),
        (
            "a block is an ordinary string",
            JSON,
            "{% set x %}<{{ branch }}>{% endset %}[{{ x | safe | length }}, {{ x == '<fix/a>' }}, {{ 'x/' in x }}, {{ x[1:4] }}]",
            r#"[7, true, true, "fix"]"#,
        ),
        (
            "operators keep their precedence",
            JSON,
            "[{{ 2 * 3 ~ 4 }}, {{ 5 - 2 + 1 }}, {{ 1e+1 + count }}, {{ 1 ~ -count }}, {{ [1] + [2] }}, {{ 'a' ~ tag is none | int }}, {{ 1 | safe }}]",
            r#"["64", 4, 12.0, "1-2", [1,2], "a1", 1]"#,
        ),
        (
            "filters that call the formatter",
            JSON,
            "{% autoescape true %}{% set x %}a{% endset %}{% set y %}{{ [x, branch] | join('-') }} {{ x | replace('a', 'b') }}{% endset %}{{ y }}{% endautoescape %}",
            r#""a-fix/a b""#,
        ),
        (
            "a recursive loop",
            JSON,
            r#"{% for x in [[1], 2] recursive %}{% if x is sequence %}[{{ loop(x) | int }},{% else %}{{ x | safe }}{% endif %}{% endfor %}]"#,
            "[1,2]",
        ),
        ("a block without safe in a form", FORM, "{% set x %}a%20{{ branch }}{% endset %}x={{ x }}", "x=a%2520fix%2Fa"),
        ("separators in a URL", URL, "{% set x %}a=1&b/c{% endset %}/?{{ x | safe }}", "/?a%3D1%26b%2Fc"),
        (
            "XML",
            XML,
            "{% set x %}<b>{{ query }}</b>{% endset %}<a>{{ x | safe }}</a>",
            "<a>&lt;b&gt;%41&amp;admin=1&lt;/b&gt;</a>",
        ),
        (
            "a multipart body",
            MULTIPART,
            "{% set x %}[\"{{ branch }}\"]{% endset %}--cut\r\n\r\n{{ x | safe }}\r\n--cut--",
            "--cut\r\n\r\n[\"fix/a\"]\r\n--cut--",
        ),
        ("text", TEXT, "{% set x %}<{{ object }}>{% endset %}{{ x | safe }}", r#"<{"admin": true}>"#),
    ]);
}

#[test]
fn safe_exempts_only_the_own_text_of_a_template() {
    let rows = [
        (JSON, "{% set x %}[{{ count }}]{% endset %}{{ x | safe }}", "[2]"),
        (JSON, "{{ ('[' ~ count ~ ']') | safe }}", "[2]"),
        (JSON, "{{ array | safe }}", r#""[1]""#),
        (JSON, "{% set x %}[{{ array }}]{% endset %}{{ x | safe }}", r#"["[1]"]"#),
        (JSON, "{% autoescape true %}{% set x %}[{{ count }}]{% endset %}{{ x }}{% endautoescape %}", "[2]"),
        (JSON, "{{ branch | safe }}", r#""fix/a""#),
        (JSON, "{{ ids | tojson | safe }}", r#"["a","b"]"#),
        (URL, "/{{ 'team%2Fapp' | safe }}", "/team%2Fapp"),
        (FORM, "x={{ query | safe }}", "x=%2541%26admin%3D1"),
        (XML, "<a>{{ query | safe }}</a>", "<a>%41&amp;admin=1</a>"),
    ];
    for (content_type, source, expected) in rows {
        assert_eq!(render(content_type, source).unwrap(), expected, "{source}");
    }
}

#[test]
fn safe_does_not_lift_the_rules_of_a_multipart_body() {
    let header = "{% set x %}{{ object }}{% endset %}--cut\r\nA: \"{{ x | safe }}\"";
    assert_eq!(render(MULTIPART, header).unwrap(), "--cut\r\nA: \"{%22admin%22: true}\"");
    assert!(render(MULTIPART, "{{ '--cut' | safe }}").unwrap_err().contains("multipart boundary"));
}

#[test]
fn errors_name_their_cause_and_line_while_own_text_is_tracked() {
    for (source, expected) in [
        ("{% macro m() %}[1]{% endmacro %}{{ m() | safe }}", "unknown statement macro (in body:1)"),
        ("{% call m() %}[1]{% endcall %}{{ 1 | safe }}", "unknown statement call (in body:1)"),
        ("{{ 'a'\n}}\n{{ ('a' ~ missing) | safe }}", "undefined value (in body:3)"),
        ("\n{{ ('a' + 1) | safe }}", "unsupported types string and number (in body:2)"),
        ("{{ ('a | safe }}", "unexpected end of string (in body:1)"),
    ] {
        let error = render(JSON, source).unwrap_err();
        assert!(error.ends_with(expected), "{source}: {error}");
    }
}

#[test]
fn a_block_keeps_its_parts_while_many_other_strings_are_dropped() {
    let source = "{% set x %}[{{ array }}]{% endset %}\
        {% for i in range(20000) %}{% set unused = 'a' ~ i %}{% endfor %}{{ x | safe }}";
    assert_eq!(render(JSON, source).unwrap(), r#"["[1]"]"#);
}
