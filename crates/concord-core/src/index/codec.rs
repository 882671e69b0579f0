//! The byte forms of index definitions, in commands and snapshots, and of index progress.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Extractor, Fill, Index, IndexDefinition, IndexField, IndexName, PathStep, UniqueAmong};
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::expr::Expression;
use crate::ids::Revision;
use crate::key::Key;
use crate::limits::INDEX_FIELDS_MAX;
use crate::tenant_rows::TenantRows;
use crate::tree::Tree;

const PATH: u8 = 0;
const UNIQUE: u8 = 0x01;
const EXPRESSION: u8 = 0x02;
const JSON_PATH: u8 = 0x04;
const FIELDS: u8 = 0x08;
/// The prefix follows the id of any tenant.
const TENANTS: u8 = 0x10;
/// Only together with [`UNIQUE`] and [`TENANTS`].
const PER_TENANT: u8 = 0x20;
/// In the flags of a field.
const LOWER: u8 = 0x01;

const FIELD: u8 = 1;
const EACH: u8 = 2;

const NOT_ASKED: u8 = 0;
const NOT_BEGUN: u8 = 1;
const UPTO: u8 = 2;
const COMPLETE: u8 = 3;
const FAILED: u8 = 4;
const NO_ROOM: u8 = 5;
const TOO_LARGE: u8 = 6;
/// Before the progress of an exact index.
const EXACT: u8 = 0x80;
/// In place of [`EXACT`], if the index has arithmetic that mixes integers and floats.
const MIXED: u8 = 0x81;

impl IndexName {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        writer::bytes(self.0.as_bytes(), out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let name = text(reader)?;
        Self::new(name).map_err(|_| reader.error("invalid index name"))
    }
}

impl IndexDefinition {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let unique = if self.unique { UNIQUE } else { 0 };
        let (kind, body) = if self.has_fields() {
            (FIELDS, fields(&self.fields))
        } else {
            extractor(&self.extractor)
        };
        let tenants = if self.tenant_rows.is_some() { TENANTS } else { 0 };
        let per_tenant = if self.is_unique_per_tenant { PER_TENANT } else { 0 };
        out.push(unique | kind | tenants | per_tenant);
        self.name.encode(out);
        writer::bytes(self.tenant_rows().map_or(self.prefix(), TenantRows::prefix), out);
        writer::bytes(&body, out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let flags = reader.u8()?;
        let kind = flags & !(UNIQUE | TENANTS | PER_TENANT);
        let is_misplaced = flags & PER_TENANT != 0 && flags & (UNIQUE | TENANTS) != UNIQUE | TENANTS;
        if !matches!(kind, PATH | EXPRESSION | JSON_PATH | FIELDS) || is_misplaced {
            return Err(reader.error("unknown index flags"));
        }
        let name = IndexName::decode(reader)?;
        let prefix = Bytes::copy_from_slice(reader.bytes()?);
        let offset = reader.offset();
        let body = reader.bytes()?;
        let fields = match kind {
            FIELDS => decode_fields(body),
            _ => decode_extractor(kind, body).map(|only| alloc::vec![IndexField::new(only)]),
        };
        let fields = fields.map_err(|error| DecodeError {
            what: error.what,
            offset: offset.saturating_add(error.offset),
        })?;
        let definition = Self::of_fields(name, prefix, fields, flags & UNIQUE != 0).ok();
        // Each definition has one form.
        let definition = definition.filter(|definition| definition.has_fields() == (kind == FIELDS));
        let definition = definition.ok_or(DecodeError {
            what: "invalid index",
            offset,
        })?;
        reader.check_json(|| definition.reads_json())?;
        if flags & TENANTS == 0 {
            return Ok(definition);
        }
        let rows = TenantRows::new(definition.prefix.clone()).map_err(|_| reader.error("invalid index"))?;
        let among = match flags & PER_TENANT {
            0 => UniqueAmong::AllTenants,
            _ => UniqueAmong::OneTenant,
        };
        Ok(definition.of_tenants(rows, among))
    }
}

/// Returns the kind and the body of an extractor.
fn extractor(extractor: &Extractor) -> (u8, Vec<u8>) {
    match extractor {
        Extractor::Path(steps) => (PATH, path(steps)),
        Extractor::JsonPath(steps) => (JSON_PATH, path(steps)),
        Extractor::Expression(expression) => (EXPRESSION, expression.to_bytes()),
    }
}

fn decode_extractor(kind: u8, body: &[u8]) -> Result<Extractor, DecodeError> {
    match kind {
        PATH => decode_path(body).map(Extractor::Path),
        JSON_PATH => decode_path(body).map(Extractor::JsonPath),
        EXPRESSION => Expression::decode(body).map(Extractor::Expression),
        _ => Err(Reader::new(body).error("unknown index flags")),
    }
}

fn fields(fields: &[IndexField]) -> Vec<u8> {
    let mut out = Vec::new();
    for field in fields {
        let (kind, body) = extractor(&field.extractor);
        out.push(kind | if field.is_lower { LOWER } else { 0 });
        writer::bytes(&body, &mut out);
    }
    out
}

fn decode_fields(bytes: &[u8]) -> Result<Vec<IndexField>, DecodeError> {
    let (mut reader, mut fields) = (Reader::new(bytes), Vec::new());
    while reader.left() > 0 && fields.len() < INDEX_FIELDS_MAX {
        let flags = reader.u8()?;
        fields.push(IndexField {
            extractor: decode_extractor(flags & !LOWER, reader.bytes()?)?,
            is_lower: flags & LOWER != 0,
        });
    }
    reader.end().map(|()| fields)
}

impl Index {
    /// Appends the index for a snapshot, without its entries, which are derived.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_marked(if self.has_mixed_arithmetic() { MIXED } else { EXACT }, out);
    }

    /// Appends the index as handles get it: without its rule of arithmetic, which those of release 0.11.0 cannot decode.
    pub(crate) fn encode_for_handles(&self, out: &mut Vec<u8>) {
        self.encode_marked(EXACT, out);
    }

    fn encode_marked(&self, mark: u8, out: &mut Vec<u8>) {
        self.definition.encode(out);
        writer::number(self.since.get(), out);
        if self.is_exact {
            out.push(mark);
        }
        match &self.fill {
            Fill::NotAsked => out.push(NOT_ASKED),
            Fill::Upto { key: None, .. } => out.push(NOT_BEGUN),
            Fill::Upto {
                key: Some(key),
                visited,
            } => {
                out.push(UPTO);
                writer::bytes(key.as_bytes(), out);
                writer::number(*visited, out);
            }
            Fill::Complete => out.push(COMPLETE),
            Fill::Failed { duplicate, holder } => {
                out.push(FAILED);
                writer::bytes(duplicate.as_bytes(), out);
                if let Some(holder) = holder {
                    writer::bytes(holder.as_bytes(), out);
                }
            }
            Fill::TooLarge { at } => {
                out.push(TOO_LARGE);
                writer::bytes(at.as_bytes(), out);
            }
            Fill::NoRoom { at } => {
                out.push(NO_ROOM);
                writer::bytes(at.as_bytes(), out);
            }
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let definition = Arc::new(IndexDefinition::decode(&mut reader)?);
        let since = Revision::new(reader.number()?);
        let first = reader.u8()?;
        let is_exact = matches!(first, EXACT | MIXED);
        let must_be_exact = definition.has_fields() || definition.tenant_rows().is_some();
        if must_be_exact && !is_exact || first == MIXED && !definition.has_arithmetic() {
            return Err(reader.error("unknown index flags"));
        }
        let fill = match if is_exact { reader.u8()? } else { first } {
            NOT_ASKED => Fill::NotAsked,
            NOT_BEGUN => Fill::Upto {
                key: None,
                visited: 0,
            },
            UPTO => Fill::Upto {
                key: Some(key(&mut reader)?),
                visited: reader.number()?,
            },
            COMPLETE => Fill::Complete,
            FAILED => Fill::Failed {
                duplicate: key(&mut reader)?,
                holder: is_exact.then(|| key(&mut reader)).transpose()?,
            },
            TOO_LARGE if is_exact => Fill::TooLarge {
                at: key(&mut reader)?,
            },
            NO_ROOM => Fill::NoRoom {
                at: key(&mut reader)?,
            },
            _ => return Err(reader.error("unknown index progress")),
        };
        reader.end()?;
        Ok(Self {
            has_old_arithmetic: first != MIXED && definition.has_arithmetic(),
            definition,
            since,
            fill,
            is_exact,
            valued: 0,
            entries: Tree::new(),
            shares: Tree::new(),
        })
    }
}

fn path(steps: &[PathStep]) -> Vec<u8> {
    let mut out = Vec::new();
    for step in steps {
        match step {
            PathStep::Field(name) => {
                out.push(FIELD);
                writer::bytes(name.as_bytes(), &mut out);
            }
            PathStep::Each => out.push(EACH),
        }
    }
    out
}

fn decode_path(bytes: &[u8]) -> Result<Vec<PathStep>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let mut steps = Vec::new();
    while reader.left() > 0 {
        steps.push(match reader.u8()? {
            FIELD => PathStep::Field(text(&mut reader)?),
            EACH => PathStep::Each,
            _ => return Err(reader.error("unknown path step")),
        });
    }
    Ok(steps)
}

fn text(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let offset = reader.offset();
    match core::str::from_utf8(reader.bytes()?) {
        Ok(text) => Ok(text.into()),
        Err(_) => Err(DecodeError {
            what: "text is not utf-8",
            offset,
        }),
    }
}

fn key(reader: &mut Reader<'_>) -> Result<Key, DecodeError> {
    let bytes = reader.bytes()?;
    Key::long_copy_of(bytes).map_err(|_| reader.error("invalid key"))
}
