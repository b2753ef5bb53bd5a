//! The page of numbered rules, to which the console links when it explains a delay.

/// The manual has no public URL, and the console loads nothing external, so the binary includes its source.
const MANUAL: &str = include_str!("../../../../docs/rules.md");

/// One paragraph for each rule, with the rule's number as its anchor.
pub(super) fn page() -> String {
    let body: String = MANUAL.lines().filter_map(element).collect();
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Rules – Quorate</title>\
         <meta name=\"viewport\" content=\"width=device-width\"><link rel=\"icon\" href=\"data:,\">\
         <link rel=\"stylesheet\" href=\"console.css\"><main class=\"manual\"><h1>Rules</h1>{body}</main></html>"
    )
}

/// The HTML for a heading or for a rule's table row.
fn element(line: &str) -> Option<String> {
    if let Some(heading) = line.strip_prefix("## ") {
        return Some(format!("<h2>{}</h2>", inline(heading)));
    }
    let mut cells = line.strip_prefix("| ")?.split(" | ");
    let (number, text) = (cells.next()?, cells.next()?);
    let is_number = number.starts_with(|c: char| c.is_ascii_digit())
        && number
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '.');
    is_number.then(|| format!("<p id=\"{number}\"><b>{number}</b> {}</p>", inline(text)))
}

/// Markdown as HTML: code spans are kept, and links become their text.
fn inline(markdown: &str) -> String {
    let mut text = markdown.replace('&', "&amp;").replace('<', "&lt;");
    while let Some(middle) = text.find("](")
        && let (Some(start), Some(length)) = (text[..middle].rfind('['), text[middle..].find(')'))
    {
        text.replace_range(middle..=middle + length, "");
        text.remove(start);
    }
    let pieces = text.split('`').enumerate().map(|(at, piece)| match at % 2 {
        0 => piece.replace('*', ""),
        _ => format!("<code>{piece}</code>"),
    });
    pieces.collect()
}
