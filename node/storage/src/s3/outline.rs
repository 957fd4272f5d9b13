//! Checks that `s3s` has understood all of a document.
//!
//! It skips attributes, text between elements and some unknown elements, and reads `1y` as 1. So it would take both
//! `<Filter>logs/</Filter>` and `<Filter Prefix="logs/"/>` as a filter for all objects.

use std::collections::BTreeMap;

use quick_xml::events::{BytesStart, Event};
use s3s::{S3Result, s3_error};

/// Far above the longest path in a valid document.
const PATH_BYTES_MAX: usize = 200;

/// `understood`: what `s3s` has read from `sent`, written as XML again.
pub(super) fn check(sent: &[u8], understood: &[u8]) -> S3Result {
    let understood = outline(understood)?;
    match outline(sent)?.into_iter().find(|(part, count)| understood.get(part) != Some(count)) {
        Some((part, _)) => {
            Err(s3_error!(MalformedXML, "{part} is not allowed; a prefix belongs in Filter/Prefix"))
        }
        None => Ok(()),
    }
}

/// Counts the elements and texts by their paths.
fn outline(xml: &[u8]) -> S3Result<BTreeMap<String, usize>> {
    let mut reader = quick_xml::Reader::from_reader(xml);
    reader.config_mut().expand_empty_elements = true;
    let (mut parts, mut parents) = (BTreeMap::new(), Vec::new());
    // The path and the text of the open element.
    let (mut path, mut text) = (String::new(), String::new());
    loop {
        match reader.read_event().map_err(|error| s3_error!(MalformedXML, "{error}"))? {
            Event::Start(element) => {
                let inner = child(&path, &element)?;
                *parts.entry(format!("the element {inner}")).or_default() += 1;
                parents.push((std::mem::replace(&mut path, inner), std::mem::take(&mut text)));
            }
            Event::Text(more) => text.push_str(&more),
            Event::GeneralRef(_) => text.push('&'),
            Event::End(_) | Event::Eof => {
                let is_number = path.contains("/Days") || path.contains("/ObjectSize");
                if is_number && text.trim().parse::<i64>().is_err() {
                    return Err(s3_error!(MalformedXML, "{path} must be a whole number without a unit"));
                }
                if !text.trim().is_empty() {
                    *parts.entry(format!("text in {path}/")).or_default() += 1;
                }
                let Some(parent) = parents.pop() else { return Ok(parts) };
                (path, text) = parent;
            }
            Event::Comment(_) => {}
            Event::Decl(_) if parts.is_empty() => {}
            _ => return Err(s3_error!(MalformedXML, "only elements, text and comments are allowed")),
        }
    }
}

/// Returns the path of the element.
fn child(parent: &str, element: &BytesStart<'_>) -> S3Result<String> {
    let path = format!("{parent}/{}", element.name().as_ref());
    if path.len() > PATH_BYTES_MAX {
        return Err(s3_error!(MalformedXML, "{parent} has an unknown element"));
    }
    if !element
        .attributes()
        .with_checks(false)
        .all(|it| it.is_ok_and(|it| it.key.as_namespace_binding().is_some()))
    {
        return Err(s3_error!(MalformedXML, "{path} must have no attribute but xmlns; use elements"));
    }
    Ok(path)
}
