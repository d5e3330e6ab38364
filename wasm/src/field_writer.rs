//! Serializes messages and responses for JavaScript as one string and one array of numbers. Passing each field in a
//! separate call to JavaScript would take about as long as processing the message.

/// Collects fields in one string and one array of numbers. The `Parcel` class in `wasm/npm/src/parcel.ts` must read the
/// fields in the order in which they were written.
#[derive(Default)]
pub(crate) struct FieldWriter {
    /// All string fields, concatenated as UTF-8. Stored as bytes to skip validation, because JavaScript decodes them.
    pub(crate) texts: Vec<u8>,
    pub(crate) numbers: Vec<f64>,
}

impl FieldWriter {
    /// Appends a string to `texts`, and its length to `numbers`. The length is in UTF-16 code units, as JavaScript
    /// counts it.
    pub(crate) fn text(&mut self, text: &str) {
        let len = if text.is_ascii() { text.len() } else { text.encode_utf16().count() };
        self.numbers.push(len as f64);
        self.texts.extend_from_slice(text.as_bytes());
    }

    /// Appends a string field whose bytes are produced by the `write` callback. The bytes must be ASCII.
    pub(crate) fn ascii(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.texts.len();
        write(&mut self.texts);
        self.numbers.push((self.texts.len() - start) as f64);
    }

    pub(crate) fn number(&mut self, number: impl Into<f64>) {
        self.numbers.push(number.into());
    }

    /// Appends the number of elements, and then each element with `add`.
    pub(crate) fn each<T>(&mut self, items: &[T], add: impl Fn(&mut Self, &T)) {
        self.number(items.len() as f64);
        for item in items {
            add(self, item);
        }
    }

    /// Appends the number of strings, and then each string.
    pub(crate) fn list(&mut self, texts: &[String]) {
        self.each(texts, |writer, text| writer.text(text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_lengths_are_in_utf16_code_units() {
        let mut writer = FieldWriter::default();
        for text in ["id", "", "blå", "\u{1F600}"] {
            writer.text(text);
        }
        assert_eq!((writer.numbers, writer.texts), (vec![2.0, 0.0, 3.0, 2.0], "idblå\u{1F600}".into()));
    }
}
