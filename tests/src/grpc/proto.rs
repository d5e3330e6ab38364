//! Protobuf messages without a schema: fields are written and read by number.

/// An encoded protobuf message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proto(pub Vec<u8>);

enum Value<'a> {
    Number(u64),
    Data(&'a [u8]),
}

impl Proto {
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an integer, boolean or enum field.
    #[must_use]
    pub fn int(self, field: u64, value: i64) -> Self {
        self.varint(field << 3).varint(value as u64)
    }

    #[must_use]
    pub fn bytes(self, field: u64, value: &[u8]) -> Self {
        let mut message = self.varint(field << 3 | 2).varint(value.len() as u64);
        message.0.extend_from_slice(value);
        message
    }

    #[must_use]
    pub fn string(self, field: u64, value: &str) -> Self {
        self.bytes(field, value.as_bytes())
    }

    #[must_use]
    pub fn message(self, field: u64, value: &Self) -> Self {
        self.bytes(field, &value.0)
    }

    /// Returns the message with gRPC's 5-byte prefix.
    pub fn framed(&self) -> Vec<u8> {
        [&[0][..], &(self.0.len() as u32).to_be_bytes(), &self.0].concat()
    }

    pub fn has(&self, field: u64) -> bool {
        !self.values(field).is_empty()
    }

    /// Returns a nested message, which is empty if the field is absent.
    #[must_use]
    pub fn get(&self, field: u64) -> Self {
        self.all(field).pop().unwrap_or_default()
    }

    /// Returns the messages of a repeated field.
    pub fn all(&self, field: u64) -> Vec<Self> {
        let data = |value| if let Value::Data(data) = value { Some(Self(data.to_vec())) } else { None };
        self.values(field).into_iter().filter_map(data).collect()
    }

    pub fn data(&self, field: u64) -> Vec<u8> {
        self.get(field).0
    }

    pub fn text(&self, field: u64) -> String {
        String::from_utf8(self.data(field)).expect("a string field is UTF-8")
    }

    /// Returns an integer, boolean or enum field, which is 0 if it is absent.
    pub fn number(&self, field: u64) -> i64 {
        if let Some(Value::Number(number)) = self.values(field).pop() { number as i64 } else { 0 }
    }

    fn varint(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }

    fn values(&self, field: u64) -> Vec<Value<'_>> {
        let mut rest = &self.0[..];
        let mut values = Vec::new();
        while !rest.is_empty() {
            let key = read_varint(&mut rest);
            let len = match key & 7 {
                0 => None,
                1 => Some(8),
                2 => Some(read_varint(&mut rest) as usize),
                5 => Some(4),
                other => panic!("unknown protobuf wire type {other}"),
            };
            let value = match len {
                Some(len) => Value::Data(rest.split_off(..len).expect("a complete field")),
                None => Value::Number(read_varint(&mut rest)),
            };
            if key >> 3 == field {
                values.push(value);
            }
        }
        values
    }
}

fn read_varint(rest: &mut &[u8]) -> u64 {
    let len = rest.iter().position(|byte| *byte < 0x80).expect("a complete varint") + 1;
    let bytes = rest.split_off(..len).expect("a complete varint");
    bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f))
}
