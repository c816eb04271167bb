//! A grain's value in the snapshot store: its head, its image, and the image from before its last upgrade.

use granary_core::codec::{DecodeError, Reader, put_bytes, put_varint};
use granary_core::commit::Head;
use granary_core::id::{Ballot, HostId, ModuleHash, Revision, Seq};
use granary_core::system::{Agenda, Encoding};

use crate::StoredHead;
use crate::images::compression::PackedImage;
use crate::version::NewerFormat;

/// The form's version, the first byte of a value.
const FORM: u8 = 1;
/// The form of a value with an image from before an upgrade.
const FORM_MOVED: u8 = 2;
/// The format of a grain with effects: its image holds them, and its agenda ends the value.
const FORM_EFFECTS: u8 = 3;
/// The second byte says where the image is, and in its upper half where the image from before an upgrade is.
const NOWHERE: u8 = 0;
const INLINE: u8 = 1;
const IN_FILE: u8 = 2;
/// In the second byte's lower half: the image is of a vacancy.
const VACANT: u8 = 1 << 3;
const BEFORE_SHIFT: u32 = 4;

/// A grain's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeadValue {
    pub(crate) head: Head,
    /// `None` when the head's commit deleted the grain.
    pub(crate) image: Option<ImagePlace>,
    /// Whether only the system state is left, which is in the image.
    pub(crate) vacant: bool,
    /// The state from before the last commit that changed the memory, if that commit upgraded the grain.
    pub(crate) before: Option<BeforeImage>,
    /// Set if the image has effects.
    pub(crate) agenda: Option<Agenda>,
}

/// A grain's state under the module that it was upgraded from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BeforeImage {
    pub(crate) module: ModuleHash,
    pub(crate) revision: Revision,
    /// The image's place. Replies stay with the grain.
    pub(crate) place: ImagePlace,
}

/// Where an image is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImagePlace {
    /// In the value.
    Inline(PackedImage),
    /// In an image file.
    File(ImageRef),
}

/// A place in an image file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ImageRef {
    /// The file's number.
    pub(crate) file: u64,
    /// Where the entry starts.
    pub(crate) offset: u64,
    /// Bytes of the whole entry.
    pub(crate) entry_len: u64,
    /// blake3 of the packed image.
    pub(crate) hash: [u8; 32],
}

impl ImagePlace {
    /// The place in an image file, if it is in one.
    pub(crate) fn in_file(&self) -> Option<ImageRef> {
        match self {
            ImagePlace::Inline(_) => None,
            ImagePlace::File(place) => Some(*place),
        }
    }

    fn tag(place: Option<&ImagePlace>) -> u8 {
        match place {
            None => NOWHERE,
            Some(ImagePlace::Inline(_)) => INLINE,
            Some(ImagePlace::File(_)) => IN_FILE,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ImagePlace::Inline(packed) => {
                put_varint(out, packed.raw_len);
                put_bytes(out, &packed.bytes);
            }
            ImagePlace::File(place) => {
                put_varint(out, place.file);
                put_varint(out, place.offset);
                put_varint(out, place.entry_len);
                out.extend_from_slice(&place.hash);
            }
        }
    }

    fn decode(tag: u8, reader: &mut Reader<'_>) -> Result<Option<ImagePlace>, DecodeError> {
        Ok(Some(match tag {
            NOWHERE => return Ok(None),
            INLINE => ImagePlace::Inline(PackedImage {
                raw_len: reader.varint()?,
                bytes: reader.bytes()?.to_vec(),
            }),
            IN_FILE => ImagePlace::File(ImageRef {
                file: reader.varint()?,
                offset: reader.varint()?,
                entry_len: reader.varint()?,
                hash: reader.array()?,
            }),
            _ => return Err(reader.error("an image location tag from 0 to 2")),
        }))
    }
}

impl HeadValue {
    /// The last commit without the state.
    pub(crate) fn stored_head(&self) -> StoredHead {
        StoredHead {
            head: self.head.clone(),
            deleted: self.image.is_none(),
            vacant: self.vacant,
            agenda: self.agenda,
        }
    }

    /// Whether the grain's state was given up as damaged.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(&self.image, Some(ImagePlace::Inline(packed)) if *packed == PackedImage::LOST)
    }

    /// The places of the image and of the one from before an upgrade.
    pub(crate) fn places(&self) -> impl Iterator<Item = &ImagePlace> {
        let before = self.before.as_ref().map(|before| &before.place);
        self.image.iter().chain(before)
    }

    /// The value's image that is at a place in an image file.
    pub(crate) fn place_mut(&mut self, at: &ImageRef) -> Option<&mut ImagePlace> {
        let before = self.before.as_mut().map(|before| &mut before.place);
        let mut places = self.image.iter_mut().chain(before);
        places.find(|place| matches!(place, ImagePlace::File(place) if place == at))
    }

    /// Whether the stored form in `bytes` is of a grain that has state. Reads two bytes only, for listings.
    pub(crate) fn exists(bytes: &[u8]) -> bool {
        let tag = bytes.get(1).map(|tags| split(*tags).0);
        tag.is_none_or(|tag| tag != NOWHERE && tag & VACANT == 0)
    }

    /// The stored form.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let before = self.before.as_ref();
        let mut out = vec![match (self.agenda, before) {
            (Some(_), _) => FORM_EFFECTS,
            (None, Some(_)) => FORM_MOVED,
            (None, None) => FORM,
        }];
        let before_tag = ImagePlace::tag(before.map(|before| &before.place));
        let vacant = if self.vacant { VACANT } else { 0 };
        out.push(ImagePlace::tag(self.image.as_ref()) | vacant | before_tag << BEFORE_SHIFT);
        let head = &self.head;
        put_varint(&mut out, head.ballot.counter);
        out.extend_from_slice(&head.ballot.host.0);
        put_varint(&mut out, head.ballot.incarnation);
        put_varint(&mut out, head.seq.0);
        out.extend_from_slice(&head.hash);
        out.extend_from_slice(&head.module.0);
        put_varint(&mut out, head.revision.0);
        self.image.iter().for_each(|place| place.encode(&mut out));
        if let Some(before) = before {
            out.extend_from_slice(&before.module.0);
            put_varint(&mut out, before.revision.0);
            before.place.encode(&mut out);
        }
        self.agenda.iter().for_each(|agenda| agenda.put(&mut out));
        out
    }

    /// Returns the format of an encoded value if it is newer than ours.
    pub(crate) fn newer_format(bytes: &[u8]) -> Option<NewerFormat> {
        NewerFormat::of("head", *bytes.first()?, FORM_EFFECTS)
    }

    /// Reads the stored form.
    pub(crate) fn decode(bytes: &[u8]) -> Result<HeadValue, DecodeError> {
        let mut reader = Reader::new(bytes);
        let form = reader.byte()?;
        if ![FORM, FORM_MOVED, FORM_EFFECTS].contains(&form) {
            return Err(reader.error("a head in format 1, 2 or 3"));
        }
        let (tag, before_tag) = split(reader.byte()?);
        if form == FORM && before_tag != NOWHERE {
            return Err(reader.error("no pre-upgrade image in format 1"));
        }
        let head = Head {
            ballot: Ballot {
                counter: reader.varint()?,
                host: HostId(reader.array()?),
                incarnation: reader.varint()?,
            },
            seq: Seq(reader.varint()?),
            hash: reader.array()?,
            module: ModuleHash(reader.array()?),
            revision: Revision(reader.varint()?),
        };
        let vacant = tag & VACANT != 0;
        let image = ImagePlace::decode(tag & !VACANT, &mut reader)?;
        if vacant && image.is_none() {
            return Err(reader.error("the location of a vacant grain's cached replies"));
        }
        let mut before = None;
        if form == FORM_MOVED || before_tag != NOWHERE {
            let (module, revision) = (ModuleHash(reader.array()?), Revision(reader.varint()?));
            let place = ImagePlace::decode(before_tag, &mut reader)?;
            let place = place.ok_or_else(|| reader.error("the location of the pre-upgrade image"))?;
            before = Some(BeforeImage {
                module,
                revision,
                place,
            });
        }
        let agenda = (form == FORM_EFFECTS).then(|| Agenda::take(&mut reader)).transpose()?;
        reader.finish()?;
        Ok(HeadValue {
            head,
            image,
            vacant,
            before,
            agenda,
        })
    }
}

/// Splits a value's second byte into its two halves.
fn split(tags: u8) -> (u8, u8) {
    (tags & ((1 << BEFORE_SHIFT) - 1), tags >> BEFORE_SHIFT)
}

#[cfg(test)]
mod tests {
    use granary_core::commit::Delta;
    use granary_core::page::{PAGE_SIZE, Patches};
    use granary_core::system::SystemState;

    use super::*;

    fn value(image: Option<ImagePlace>) -> HeadValue {
        let head = Head {
            ballot: Ballot {
                counter: 3,
                host: HostId([1; 16]),
                incarnation: 400,
            },
            seq: Seq(70_000),
            hash: [2; 16],
            module: ModuleHash([3; 32]),
            revision: Revision(5),
        };
        HeadValue {
            head,
            image,
            vacant: false,
            before: None,
            agenda: None,
        }
    }

    #[test]
    fn values_are_read_back_and_cut_ones_are_errors() {
        let mut patches = Patches::new();
        patches.push_whole(2, &[7; PAGE_SIZE]);
        let image = Delta {
            memory_len: 1 << 17,
            globals: vec![1, u128::MAX],
            patches,
        };
        let packed = PackedImage::pack(&image, &SystemState::default());
        assert_eq!(packed.unpack(), Ok((image, SystemState::default())));
        assert!(packed.bytes.len() < 100, "a page of equal bytes compresses well");
        let place = ImageRef {
            file: 1,
            offset: 1 << 40,
            entry_len: 5000,
            hash: [9; 32],
        };
        let places = [ImagePlace::Inline(packed), ImagePlace::File(place)];
        let mut values = vec![value(None)];
        for image in &places {
            values.push(value(Some(image.clone())));
            values.push(HeadValue {
                vacant: true,
                ..value(Some(image.clone()))
            });
            values.extend(places.iter().map(|place| HeadValue {
                before: Some(BeforeImage {
                    module: ModuleHash([4; 32]),
                    revision: Revision(300),
                    place: place.clone(),
                }),
                ..value(Some(image.clone()))
            }));
        }
        let agenda = Some(Agenda::at(1 << 41));
        values.extend(values.clone().into_iter().map(|value| HeadValue { agenda, ..value }));
        for value in values {
            let bytes = value.encode();
            assert_eq!(HeadValue::decode(&bytes), Ok(value.clone()));
            assert_eq!(HeadValue::exists(&bytes), value.stored_head().exists());
            for len in 0..bytes.len() {
                assert!(HeadValue::decode(&bytes[..len]).is_err());
            }
        }
    }
}
