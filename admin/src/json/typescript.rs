//! Writes the TypeScript declarations of [`Json`] types, in Biome's format.

use skylark_core::ordered::OrdMap;

use super::Json;

const LINE_WIDTH: usize = 120;

/// The form in which TypeScript refers to an object type.
#[derive(Clone, Copy)]
pub enum Form {
    /// A generated interface. The name may be followed by an `extends` clause.
    Interface(&'static str),
    /// An object literal type in the field that uses it.
    Inline,
    /// A type that the npm package declares itself.
    Handwritten(&'static str),
}

/// The generated interfaces, by name.
#[derive(Default)]
pub struct Declarations(OrdMap<&'static str, String>);

impl Declarations {
    /// Declares a field with the `given` type, or else with the type that `_value` returns.
    pub fn field<'a, S: 'a, T: Json>(
        &mut self,
        doc: &[&str],
        name: &str,
        given: &[&str],
        _value: impl FnOnce(&'a S) -> T,
    ) -> String {
        // `reviveTime` in the npm package converts the fields with such names.
        let inferred = if name.ends_with("At") { "Date | null".into() } else { T::typescript(self) };
        let kind = given.first().copied().unwrap_or(&inferred);
        let line = format!("readonly {name}: {kind};");
        if line.contains('\n') || line.len() + 2 <= LINE_WIDTH {
            return format!("{}{line}\n", comment(doc));
        }
        format!("{}readonly {name}:\n  | {};\n", comment(doc), kind.replace(" | ", "\n  | "))
    }

    /// Returns the type of an object with these fields.
    pub fn object(&mut self, doc: &[&str], form: Form, fields: &[String]) -> String {
        let body = format!("{{\n  {}\n}}", fields.concat().trim_end().replace('\n', "\n  "));
        match form {
            Form::Interface(header) => {
                let name = header.split(' ').next().unwrap_or_default();
                self.0.insert(name, format!("\n{}export interface {header} {body}\n", comment(doc)));
                name.into()
            }
            Form::Inline => body,
            Form::Handwritten(name) => name.into(),
        }
    }

    pub fn into_text(self) -> String {
        self.0.into_values().collect()
    }
}

/// Returns the union of string literal types.
pub fn union(names: &[&str]) -> String {
    format!("\"{}\"", names.join("\" | \""))
}

fn comment(doc: &[&str]) -> String {
    match doc {
        [] => String::new(),
        [line] => format!("/**{line} */\n"),
        lines => format!("/**\n *{}\n */\n", lines.join("\n *")),
    }
}
