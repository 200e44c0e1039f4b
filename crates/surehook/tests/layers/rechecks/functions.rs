//! Makes PostgreSQL plan the statements inside SQL functions, which it does only when it reaches one.
//!
//! Each statement is put alone into a temporary copy of its function, with the same arguments and variables, and that
//! copy is called with NULLs. Text that is built for `EXECUTE` is not planned.

use tokio_postgres::{Client, Row};

use super::may_lock_rows;
use crate::layers::source::is_word;

const LIST_FUNCTIONS: &str = "
    SELECT p.proname::text AS name, l.lanname = 'sql' AS is_sql,
           coalesce(pg_get_function_sqlbody(p.oid), p.prosrc) AS source,
           pg_get_function_arguments(p.oid) AS arguments, pg_get_function_result(p.oid) AS result,
           array_to_string(ARRAY(SELECT 'NULL::' || format_type(t, NULL) FROM unnest(p.proargtypes) AS t), ', ') AS nulls,
           (SELECT min(t.tgrelid::regclass::text) FROM pg_trigger AS t WHERE t.tgfoid = p.oid) AS trigger_table
      FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
     WHERE p.pronamespace = 'public'::regnamespace AND l.lanname IN ('sql', 'plpgsql')";

/// The partitioned tables, and whatever the planner can expand to one: views and inlined functions.
const LIST_PARTITIONED: &str = r"
    WITH RECURSIVE expandable (name, definition) AS (
        SELECT viewname, definition FROM pg_views WHERE schemaname = 'public'
        UNION ALL
        SELECT p.proname, pg_get_functiondef(p.oid) FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
         WHERE p.pronamespace = 'public'::regnamespace AND l.lanname = 'sql'
    ), partitioned (name) AS (
        SELECT relname FROM pg_class WHERE relkind = 'p'
        UNION
        SELECT e.name FROM expandable AS e JOIN partitioned AS p ON e.definition ~ ('\m' || p.name || '\M')
    )
    SELECT name::text FROM partitioned";

/// Commands that plan and run one statement of a function. They must be rolled back.
pub(super) struct Probe {
    pub(super) function: String,
    pub(super) sql: String,
}

/// A probe for each statement that may both lock rows and read a partitioned table.
pub(super) async fn probes(client: &Client) -> Vec<Probe> {
    let partitioned: Vec<String> =
        client.query(LIST_PARTITIONED, &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
    let is_relevant = |statement: &String| {
        may_lock_rows(statement) && statement.split(|c| !is_word(c)).any(|word| partitioned.iter().any(|it| it == word))
    };

    let mut probes = Vec::new();
    for function in client.query(LIST_FUNCTIONS, &[]).await.unwrap() {
        let tokens = tokens(function.get("source"));
        let begin = tokens.iter().position(|token| token.eq_ignore_ascii_case("BEGIN"));
        let (declarations, body) = tokens.split_at(begin.unwrap_or(0));
        // A statement in a variable's initial value runs with every probe, so its function needs at least one.
        let declarations = declarations.concat();
        let empty_statement = is_relevant(&declarations).then(|| "NULL".to_owned());

        for statement in statements(body).into_iter().filter(is_relevant).chain(empty_statement) {
            probes.push(Probe {
                function: function.get("name"),
                sql: copy_and_call(&function, &declarations, &statement),
            });
        }
    }
    probes
}

fn copy_and_call(function: &Row, declarations: &str, statement: &str) -> String {
    let [name, arguments, mut result, nulls] =
        ["name", "arguments", "result", "nulls"].map(|column| function.get::<_, &str>(column));
    let mut declarations = declarations.to_owned();
    if function.get("is_sql") {
        declarations += "#variable_conflict use_column\n";
    }
    if let Some(table) = function.get::<_, Option<&str>>("trigger_table") {
        declarations += &format!("DECLARE new {table}; old {table}; tg_op text;");
        result = "void";
    }
    format!(
        "CREATE FUNCTION pg_temp.{name}({arguments}) RETURNS {result} LANGUAGE plpgsql
             AS $probe$ {declarations} BEGIN {statement}; END $probe$;
         SELECT pg_temp.{name}({nulls})"
    )
}

/// Splits a function's body. The head of an IF or a loop becomes a statement of its own, with an empty body.
fn statements(tokens: &[&str]) -> Vec<String> {
    let mut statements = Vec::new();
    let mut current = String::new();
    // The number of open CASE expressions, whose THEN and ELSE separate nothing.
    let mut cases = 0;

    for token in tokens {
        let ending = match token.to_uppercase().as_str() {
            ";" => Some(""),
            "BEGIN" | "ATOMIC" | "ELSE" if cases == 0 => Some(""),
            "THEN" if cases == 0 => Some(" THEN END IF"),
            "LOOP" => Some(" LOOP EXIT; END LOOP"),
            "CASE" => {
                cases += 1;
                None
            }
            "END" if cases > 0 => {
                cases -= 1;
                None
            }
            _ => None,
        };
        match ending {
            Some(ending) => {
                statements.push(std::mem::take(&mut current) + ending);
                cases = 0;
            }
            None => current += if token.eq_ignore_ascii_case("ELSIF") { "IF" } else { token },
        }
    }
    statements.push(current);
    statements
}

/// Splits source text into words, quoted strings and single characters, and leaves out comments.
fn tokens(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        if rest.starts_with("--") {
            rest = &rest[rest.find('\n').unwrap_or(rest.len())..];
            continue;
        }
        let length = match first {
            '\'' | '"' => rest[1..].find(first).unwrap() + 2,
            _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        tokens.push(&rest[..length]);
        rest = &rest[length..];
    }
    tokens
}
