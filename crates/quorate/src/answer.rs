//! Command output: JSON or YAML for scripts, text and tables for people.

use std::io::Write;
use std::process::ExitCode;

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
pub use quorate_meta::text::bytes;
use quorate_meta::text::{escape_control_chars, plain_lines};
use serde::Serialize;
use serde_json::Value;

use crate::error::{CliError, Exit};

/// How answers are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// Text and tables
    #[default]
    #[value(aliases = ["text", "simple", "wide"])]
    Table,
    /// A single JSON value
    Json,
    /// The same fields as JSON, in YAML
    #[value(alias = "yml")]
    Yaml,
}

/// The answer of a command. Field names of the JSON form are part of the interface.
#[derive(Clone, Debug)]
pub struct CommandOutput {
    /// For scripts.
    pub json: Value,
    /// For people; empty when there is nothing to say.
    pub text: String,
    /// Exit code when it is not success: what was asked is false, or no replica responded.
    pub exit: Option<Exit>,
}

impl CommandOutput {
    /// A successful answer.
    pub fn new(value: &impl Serialize, text: impl Into<String>) -> Result<Self, CliError> {
        Ok(Self {
            json: serde_json::to_value(value).map_err(CliError::failed)?,
            text: text.into(),
            exit: None,
        })
    }

    /// The same text for scripts and for people.
    pub fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        Self {
            json: Value::String(text.clone()),
            text,
            exit: None,
        }
    }

    /// An answer that prints nothing.
    pub fn silent() -> Self {
        Self {
            json: Value::Null,
            text: String::new(),
            exit: None,
        }
    }

    /// The same answer, with this exit code unless the condition holds.
    pub fn exit_unless(mut self, holds: bool, exit: Exit) -> Self {
        if !holds {
            self.exit = Some(exit);
        }
        self
    }

    /// Writes it to stdout as one of many, in a single line except for YAML. False if stdout is closed.
    pub(crate) fn print_line(&self, output: OutputFormat) -> Result<bool, CliError> {
        let line = match output {
            OutputFormat::Table => escape_control_chars(&self.text).into_owned(),
            OutputFormat::Json => exact(&self.json).to_string(),
            OutputFormat::Yaml => {
                let text = serde_saphyr::to_string(&exact(&self.json));
                format!("---\n{}", text.map_err(CliError::failed)?.trim_end())
            }
        };
        match writeln!(std::io::stdout().lock(), "{line}") {
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
            written => {
                written?;
                Ok(true)
            }
        }
    }

    /// Writes it to stdout and gives the exit code.
    pub(crate) fn print(&self, output: OutputFormat) -> Result<ExitCode, CliError> {
        let text = match output {
            OutputFormat::Table => plain_lines(self.text.trim_end()).into_owned(),
            OutputFormat::Json | OutputFormat::Yaml if self.json.is_null() => String::new(),
            OutputFormat::Json => {
                serde_json::to_string_pretty(&exact(&self.json)).map_err(CliError::failed)?
            }
            OutputFormat::Yaml => {
                let text = serde_saphyr::to_string(&exact(&self.json));
                text.map_err(CliError::failed)?.trim_end().to_owned()
            }
        };
        if !text.is_empty() {
            match writeln!(std::io::stdout().lock(), "{text}") {
                // The reader has seen enough, as `| head` has.
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
                other => other?,
            }
        }
        Ok(match self.exit {
            None => ExitCode::SUCCESS,
            Some(exit) => ExitCode::from(exit as u8),
        })
    }
}

/// The largest whole number that every reader of JSON keeps; JavaScript rounds larger ones.
const EXACT_MAX: u64 = 1 << 53;

/// The same value, with a text beside each number that some readers round: `id_text` beside `id`, `ids_text` beside a
/// list `ids`.
fn exact(value: &Value) -> Value {
    let rounds = |value: &Value| match value {
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => number > EXACT_MAX,
            (None, Some(number)) => number.unsigned_abs() > EXACT_MAX,
            (None, None) => false,
        },
        _ => false,
    };
    let text = |value: &Value| Value::String(value.to_string());
    match value {
        Value::Object(fields) => {
            let mut all = serde_json::Map::new();
            for (name, value) in fields {
                let beside = match value {
                    Value::Array(items) if items.iter().any(rounds) => {
                        Some(items.iter().map(text).collect())
                    }
                    value if rounds(value) => Some(text(value)),
                    _ => None,
                };
                all.insert(name.clone(), exact(value));
                if let Some(beside) = beside {
                    all.insert(format!("{name}_text"), beside);
                }
            }
            Value::Object(all)
        }
        Value::Array(items) => items.iter().map(exact).collect(),
        other => other.clone(),
    }
}

/// A column of a table: its heading, and whether it holds numbers.
pub enum TableColumn {
    /// Aligned to the left.
    Text(&'static str),
    /// Aligned to the right.
    Number(&'static str),
}

/// Lays out rows under headings; numbers to the right.
pub fn format_table(
    columns: &[TableColumn],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(columns.iter().map(|column| match column {
        TableColumn::Text(name) | TableColumn::Number(name) => *name,
    }));
    for row in rows {
        table.add_row(row.iter().map(|cell| escape_control_chars(cell)));
    }
    for (index, column) in columns.iter().enumerate() {
        if let (TableColumn::Number(_), Some(column)) = (column, table.column_mut(index)) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

/// Names and values, one a line.
pub fn format_pairs<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    for (name, value) in rows {
        table.add_row([escape_control_chars(name), escape_control_chars(&value)]);
    }
    table.trim_fmt()
}

/// A hybrid timestamp (ms << 18 | logical) as UTC time; empty for 0.
pub(crate) fn format_timestamp(hybrid: u64) -> String {
    if hybrid == 0 {
        return String::new();
    }
    if hybrid == u64::MAX {
        return "end of time".to_owned();
    }
    let ms = hybrid >> 18;
    let (days, ms_of_day) = (ms / 86_400_000, ms % 86_400_000);
    // Days since 1970 to a civil date, after Howard Hinnant's public-domain algorithm.
    let z = days + 719_468;
    let era = z / 146_097;
    let day_of_era = z % 146_097;
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:03}Z",
        ms_of_day / 3_600_000,
        ms_of_day / 60_000 % 60,
        ms_of_day / 1000 % 60,
        ms_of_day % 1000
    )
}

/// `some`, or a dash for nothing.
pub(crate) fn or_dash(some: impl ToString) -> String {
    let text = some.to_string();
    if text.is_empty() {
        "-".to_owned()
    } else {
        text
    }
}

/// The user's text as one word of a suggested command.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@,+".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_javascript_rounds_have_their_text_beside_them() {
        let value = serde_json::json!({
            "id": 459_000_000_000_000_001_u64,
            "rows": 5,
            "of": [{ "ids": [1, i64::MIN], "small": [1, 2] }],
        });
        let told = exact(&value);
        assert_eq!(told["id"], value["id"]);
        assert_eq!(told["id_text"], "459000000000000001");
        assert_eq!(told["rows_text"], Value::Null);
        assert_eq!(
            told["of"][0]["ids_text"],
            serde_json::json!(["1", "-9223372036854775808"])
        );
        assert_eq!(told["of"][0]["small_text"], Value::Null);
    }

    #[test]
    fn hybrid_timestamps_read_as_utc() {
        let at = |ms: u64| format_timestamp(ms << 18 | 5);
        assert_eq!(at(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(at(1_709_251_199_999), "2024-02-29T23:59:59.999Z");
        assert_eq!(at(1_767_225_600_000), "2026-01-01T00:00:00.000Z");
        assert_eq!(format_timestamp(0), "");
        assert_eq!(format_timestamp(u64::MAX), "end of time");
    }

    #[test]
    fn sizes_read_in_binary_units() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(512 << 20), "512.0 MiB");
    }

    #[test]
    fn a_name_moves_no_cursor_and_makes_no_line() {
        let name = "a\u{1b}[2J\nb\u{202e}c".to_owned();
        let shown = r"a\u{1b}[2J\nb\u{202e}c";
        let text = format_table(&[TableColumn::Text("name")], [vec![name.clone()]]);
        assert_eq!(text.lines().nth(1).unwrap().trim(), shown);
        assert_eq!(text.lines().count(), 2);
        assert_eq!(
            format_pairs([("name", name)]).trim(),
            format!("name  {shown}")
        );
    }

    #[test]
    fn numbers_stand_to_the_right() {
        let columns = [TableColumn::Text("name"), TableColumn::Number("rows")];
        let rows = [("a", "1"), ("bb", "1000")];
        let text = format_table(
            &columns,
            rows.map(|(a, b)| vec![a.to_owned(), b.to_owned()]),
        );
        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        assert_eq!(lines, [" name  rows", " a        1", " bb    1000"]);
    }
}
