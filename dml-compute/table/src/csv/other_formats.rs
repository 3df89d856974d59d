//! Recognition of files that are not CSV by their first bytes.

use crate::error::TableError;

fn is_html(prefix: &[u8]) -> bool {
    let starts_with_tag =
        |tag: &&[u8]| prefix.get(..tag.len()).is_some_and(|start| start.eq_ignore_ascii_case(tag));
    [b"<!doctype".as_slice(), b"<html", b"<table"].iter().any(starts_with_tag)
}

/// Rejects files whose first bytes identify another format.
pub(crate) fn reject_other_formats(prefix: &[u8]) -> Result<(), TableError> {
    const DECOMPRESS: &str = "decompress it first, and send the CSV inside";
    const CONVERT: &str = "convert it to CSV first, for example with pandas or DuckDB";
    let binary = prefix.iter().take(16).any(|b| *b < 9);
    let (format, remedy) = match prefix {
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => return Err(TableError::Utf16),
        [0x1F, 0x8B, ..] => ("a gzip file", DECOMPRESS),
        [b'P', b'K', 3, 4, ..] => (
            "a zip archive",
            "extract it and send the CSV inside (if it is an .xlsx workbook, save it as CSV)",
        ),
        [0x28, 0xB5, 0x2F, 0xFD, ..] => ("a Zstandard file", DECOMPRESS),
        [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => ("an xz file", DECOMPRESS),
        [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => {
            ("a bzip2 file", DECOMPRESS)
        }
        [0xD0, 0xCF, 0x11, 0xE0, ..] => ("a legacy Excel workbook", "save it as CSV"),
        [b'[', b'{', ..] => (
            "a JSON array",
            "write one object per line, without the enclosing brackets and commas, to an .ndjson file",
        ),
        _ if is_html(prefix) => ("an HTML page", "open it in a spreadsheet program and save it as CSV"),
        [b'P', b'A', b'R', b'1', 0x15, ..] => ("a Parquet file", CONVERT),
        [b'A', b'R', b'R', b'O', b'W', b'1', ..] if binary => ("an Arrow file", CONVERT),
        [0xFF, 0xFF, 0xFF, 0xFF, ..] => ("an Arrow stream", CONVERT),
        _ => return Ok(()),
    };
    Err(TableError::Compressed { format, mend: remedy })
}
