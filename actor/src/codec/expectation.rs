//! [`Expectation`]: what a type asks for where its input ends.

/// The item that a `Deserialize` implementation has asked for.
#[derive(Debug, Clone, Copy)]
pub enum Wanted {
    /// A primitive, by the name of the method of `Deserializer`.
    Scalar(&'static str),
    /// Any item, to build the named type from it.
    Any(&'static str),
    /// An option, with the name of its type.
    Option(&'static str),
    /// A sequence.
    Seq,
    /// A tuple of this length.
    Tuple(usize),
    /// A map.
    Map,
    /// A struct with these fields, including aliases.
    Struct(&'static [&'static str]),
    /// An enum with these variants, including aliases.
    Enum(&'static [&'static str]),
    /// The content of a variant that has none.
    UnitVariant,
}

/// What was being decoded at the end of a truncated input. Each field has the outermost answer.
#[derive(Debug, Clone, Copy, Default)]
pub struct Expectation {
    /// The declared type of the field or the element.
    pub declared: Option<&'static str>,
    /// The type of the struct or the enum.
    pub container: Option<&'static str>,
    /// The item. It is `None` if decoding did not get to the end.
    pub wanted: Option<Wanted>,
}
