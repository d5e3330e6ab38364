//! The JSON form of results, which the CLI's `--json` and the npm package share.
//!
//! `json_types!` defines each field once, for both the JSON and the TypeScript declaration. It compiles to far less code
//! than `json!` and derived serializers. The test in `result_tests.rs` writes the declarations to the npm package.

#[cfg(test)]
pub(crate) mod typescript;

use serde_json::{Map, Value};

#[cfg(test)]
use self::typescript::Declarations;

/// A value with a JSON form.
pub trait Json {
    fn to_json(&self) -> Value;

    /// Returns the TypeScript type, and adds the interfaces that it needs to `declarations`.
    #[cfg(test)]
    fn typescript(declarations: &mut Declarations) -> String;
}

pub fn object<const N: usize>(mut fields: [(&str, Value); N]) -> Value {
    fn build(fields: &mut [(&str, Value)]) -> Value {
        let mut map = Map::new();
        for (key, value) in fields {
            map.insert((*key).into(), value.take());
        }
        Value::Object(map)
    }
    build(&mut fields)
}

/// Implements [`Json`] for `Type`, given an expression for its JSON and one for its TypeScript type.
macro_rules! json_values {
    ($(impl $(<$item:ident>)? for $type:ty: |$it:pat_param| $json:expr, |$all:pat_param| $typescript:expr;)*) => { $(
        impl$(<$item: $crate::json::Json>)? $crate::json::Json for $type {
            fn to_json(&self) -> serde_json::Value {
                let $it = self;
                $json
            }

            #[cfg(test)]
            fn typescript($all: &mut $crate::json::typescript::Declarations) -> String {
                $typescript.into()
            }
        }
    )* };
}

/// Implements [`Json`] with an object. Each definition has the form `FORM for Type as PATTERN => { name: expression, .. }`.
///
/// `FORM` is `Interface("Name")`, `Inline` or `Handwritten("Name")`. `name as "TYPE"` replaces a field's inferred type.
macro_rules! json_types {
    ($(
        $(#[doc = $doc:literal])* $form:ident $(($name:literal))? for $type:ty as $it:pat_param => {
            $($(#[doc = $field_doc:literal])* $field:ident $(as $field_type:literal)?: $value:expr,)*
        }
    )*) => { $(
        $crate::json::json_values! {
            impl for $type: |$it| $crate::json::object([$((stringify!($field), $crate::json::Json::to_json(&$value))),*]), |all| {
                #[allow(unused_variables, reason = "a field uses only a part of the pattern")]
                let fields = [$(all.field::<$type, _>(&[$($field_doc),*], stringify!($field), &[$($field_type)?], |$it| $value)),*];
                all.object(&[$($doc),*], $crate::json::typescript::Form::$form $(($name))?, &fields)
            };
        }
    )* };
}

pub(crate) use {json_types, json_values};

/// Names and values, which become an object.
pub(crate) struct Dictionary<'a>(pub Vec<(&'a String, &'a String)>);

impl<'a> From<&'a Vec<(String, String)>> for Dictionary<'a> {
    fn from(pairs: &'a Vec<(String, String)>) -> Self {
        Self(pairs.iter().map(|(name, value)| (name, value)).collect())
    }
}

/// A topic, a broker and a queue ID.
pub struct Queue<'a>(pub &'a str, pub &'a str, pub i32);

json_values! {
    impl for bool: |it| (*it).into(), |_| "boolean";
    impl for i32: |it| (*it).into(), |_| "number";
    impl for i64: |it| (*it).into(), |_| "number";
    impl for u64: |it| (*it).into(), |_| "number";
    impl for &str: |it| (*it).into(), |_| "string";
    impl for String: |it| it.as_str().into(), |_| "string";
    impl for Dictionary<'_>: |it| {
        let mut map = Map::new();
        for (name, value) in &it.0 {
            map.insert((*name).clone(), value.to_json());
        }
        Value::Object(map)
    }, |_| "Readonly<Record<string, string>>";
    impl for skylark_core::ordered::OrdMap<String, String>: |it| Dictionary(it.iter().collect()).to_json(), |all| Dictionary::typescript(all);
    impl<T> for &T: |it| T::to_json(it), |all| T::typescript(all);
    impl<T> for Option<T>: |it| it.as_ref().map_or(Value::Null, T::to_json), |all| format!("{} | null", T::typescript(all));
    impl<T> for Vec<T>: |it| it.iter().map(T::to_json).collect(), |all| format!("readonly {}[]", T::typescript(all));
}

json_types! {
    Handwritten("QueueRef") for Queue<'_> as it => {
        topic: it.0,
        broker: it.1,
        id: it.2,
    }
}
