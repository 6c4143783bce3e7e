//! JSON in the layout and with the escapes of Go's encoder.

use super::Printed;

pub(super) fn write(value: &Printed) -> String {
    let mut text = String::new();
    write_value(&mut text, value, 0);
    text + "\n"
}

fn write_value(out: &mut String, value: &Printed, depth: usize) {
    let (brackets, members): (_, Vec<_>) = match value {
        Printed::Literal(literal) => return out.push_str(literal),
        Printed::Text(text) => return write_text(out, text),
        Printed::List(values) => (['[', ']'], values.iter().map(|value| (None, value)).collect()),
        Printed::Map(entries) => (['{', '}'], entries.iter().map(|(key, value)| (Some(key), value)).collect()),
    };
    out.push(brackets[0]);
    for (index, (key, member)) in members.iter().enumerate() {
        out.push_str(if index == 0 { "\n" } else { ",\n" });
        out.push_str(&"  ".repeat(depth + 1));
        if let Some(key) = key {
            write_text(out, key);
            out.push_str(": ");
        }
        write_value(out, member, depth + 1);
    }
    if !members.is_empty() {
        out.push('\n');
        out.push_str(&"  ".repeat(depth));
    }
    out.push(brackets[1]);
}

fn write_text(out: &mut String, text: &str) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => out.extend(letter.escape_default()),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            ..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => out.push(letter),
        }
    }
    out.push('"');
}
