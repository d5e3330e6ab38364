//! Enums whose variants have names on the wire, in files or in JSON output.

/// Declares an enum whose variants have the form `Variant = "name"`.
#[macro_export]
macro_rules! named_enum {
    ($($(#[$meta:meta])* $vis:vis enum $type:ident { $($(#[$variant_meta:meta])* $variant:ident = $name:literal,)* })*) => { $(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        $vis enum $type { $($(#[$variant_meta])* $variant,)* }

        #[allow(dead_code, reason = "not every enum is listed or parsed")]
        impl $type {
            /// All variants, in declaration order.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub fn parse(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|variant| variant.name() == name)
            }
        }
    )* };
}
