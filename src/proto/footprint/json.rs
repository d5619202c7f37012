//! The footprint of a message in JSON.

use std::{cell::Cell, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Count, Member, Shape};

impl Shape {
    /// The memory that deserializing this document takes, without its strings. A malformed one counts as far as it is
    /// valid.
    pub fn of_json<'de>(&'static self, document: impl Deserializer<'de>) -> usize {
        let total = Cell::new(self.size);
        let _reported_by_the_decoder = Walk { total: &total, at: Place::Message(self) }.deserialize(document);
        total.get()
    }
}

/// What a JSON value stands for.
#[derive(Clone, Copy)]
enum Place {
    Message(&'static Shape),
    Collection(&'static Member),
    /// A scalar, or something that the decoder refuses.
    Other,
}

impl Place {
    fn of_value(member: &Member) -> Self {
        member.value.shape().map_or(Self::Other, Self::Message)
    }
}

#[derive(Clone, Copy)]
struct Walk<'a> {
    total: &'a Cell<usize>,
    at: Place,
}

impl Walk<'_> {
    fn to(self, at: Place) -> Self {
        Self { at, ..self }
    }

    fn add(self, member: &Member, is_first: bool) {
        self.total.set(self.total.get().saturating_add(member.allocation(is_first)));
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        match self.at {
            Place::Other => value.deserialize_ignored_any(IgnoredAny).map(drop),
            Place::Message(_) | Place::Collection(_) => value.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    /// A field mask, which is one string of paths.
    fn visit_str<E: Error>(self, paths: &str) -> Result<(), E> {
        if let Place::Message(Shape { members: [member], .. }) = self.at {
            paths.split(',').for_each(|_| self.add(member, false));
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let Place::Collection(member) = self.at else { return IgnoredAny.visit_seq(entries).map(drop) };
        let mut is_first = true;
        while entries.next_element_seed(self.to(Place::of_value(member)))?.is_some() {
            self.add(member, std::mem::take(&mut is_first));
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let mut is_first = true;
        while let Some(key) = entries.next_key::<String>()? {
            let next = match self.at {
                Place::Collection(member) => {
                    self.add(member, std::mem::take(&mut is_first));
                    Place::of_value(member)
                }
                Place::Message(shape) => match shape.members.iter().find(|one| one.names.contains(&&*key)) {
                    Some(member) if member.count == Count::One => {
                        self.add(member, true);
                        Place::of_value(member)
                    }
                    Some(member) => Place::Collection(member),
                    None => Place::Other,
                },
                Place::Other => Place::Other,
            };
            entries.next_value_seed(self.to(next))?;
        }
        Ok(())
    }
}
