//! The code and the location of each error.

use dml_core::ErrorCode;

use super::{Location, TableError};

impl TableError {
    /// Returns the stable error code.
    pub fn code(&self) -> &'static str {
        let code = self.error_code();
        if code == ErrorCode::Internal { "io" } else { code.name() }
    }

    #[doc(hidden)]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::EmptyFile => ErrorCode::EmptyFile,
            Self::HeaderOnly { .. } => ErrorCode::HeaderOnly,
            Self::BlankName { .. } => ErrorCode::BlankColumnName,
            Self::DuplicateName { .. } => ErrorCode::DuplicateColumn,
            Self::NameTooLong { .. } => ErrorCode::ColumnNameTooLong,
            Self::TooManyColumns { .. } => ErrorCode::TooManyColumns,
            Self::RaggedRow { .. } => ErrorCode::RaggedRow,
            Self::UnclosedQuote { .. } => ErrorCode::UnclosedQuote,
            Self::NotUtf8 { .. } | Self::Utf16 | Self::BadEncoding { .. } => ErrorCode::NotUtf8,
            Self::Compressed { .. } => ErrorCode::Compressed,
            Self::CarriageReturn => ErrorCode::CarriageReturn,
            Self::FieldTooLong { .. } => ErrorCode::FieldTooLong,
            Self::RecordTooLong { .. } => ErrorCode::RecordTooLong,
            Self::NotFinite { .. } => ErrorCode::NotFinite,
            Self::OutOfRange { .. } => ErrorCode::OutOfRange,
            Self::WrongType { .. } | Self::NotTimeOfDay { .. } | Self::Ambiguous { .. } => {
                ErrorCode::WrongType
            }
            Self::MissingColumns { .. } => ErrorCode::MissingColumn,
            Self::UnknownColumn { .. } => ErrorCode::UnknownColumn,
            Self::EmptyRow { .. } => ErrorCode::EmptyRow,
            Self::OutsideForecast { .. } => ErrorCode::OutsideForecast,
            Self::BadLine { .. } => ErrorCode::BadLine,
            Self::Nested { .. } => ErrorCode::NestedValue,
            Self::Sparse { .. } => ErrorCode::TooSparse,
            Self::UnknownType { .. } => ErrorCode::UnknownType,
            Self::BadArrow { .. } => ErrorCode::BadArrow,
            Self::BadParquet { .. } => ErrorCode::BadParquet,
            Self::BadSpreadsheet { .. } => ErrorCode::BadSpreadsheet,
            Self::BadArchive { .. } => ErrorCode::BadArchive,
            Self::BadCompression { .. } => ErrorCode::BadCompression,
            Self::TooLarge { .. } => ErrorCode::BodyTooLarge,
            Self::Unwritable { .. } => ErrorCode::NotAcceptable,
            Self::BadOption { .. } => ErrorCode::BadOption,
            Self::AmbiguousDate { .. } => ErrorCode::AmbiguousDate,
            Self::InFile { error, .. } => error.error_code(),
            Self::FileChanged => ErrorCode::BadBody,
            Self::Io(_) => ErrorCode::Internal,
        }
    }

    /// Returns the row that the error refers to, counted from 1 after the header.
    pub fn row(&self) -> Option<u64> {
        self.location().and_then(|place| place.row)
    }

    /// Returns the line that the error refers to, counted from 1.
    pub(crate) fn line(&self) -> Option<u64> {
        self.location().and_then(|place| place.line)
    }

    /// Returns the column that the error refers to.
    pub fn column(&self) -> Option<&str> {
        if let Self::DuplicateName { name, .. } | Self::AmbiguousDate { column: name, .. } = self {
            Some(name)
        } else if let Self::InFile { error, .. } = self {
            error.column()
        } else if let Self::MissingColumns { missing, .. } = self {
            missing.first().map(String::as_str)
        } else {
            self.location().and_then(|place| place.column.as_deref())
        }
    }

    fn location(&self) -> Option<&Location> {
        match self {
            Self::RaggedRow { place, .. }
            | Self::UnclosedQuote { place }
            | Self::NotUtf8 { place, .. }
            | Self::FieldTooLong { place, .. }
            | Self::RecordTooLong { place, .. }
            | Self::NotFinite { place, .. }
            | Self::OutOfRange { place, .. }
            | Self::WrongType { place, .. }
            | Self::NotTimeOfDay { place, .. }
            | Self::Ambiguous { place, .. }
            | Self::UnknownColumn { place, .. }
            | Self::EmptyRow { place, .. }
            | Self::OutsideForecast { place, .. }
            | Self::BadLine { place, .. }
            | Self::Nested { place }
            | Self::UnknownType { place, .. } => Some(place),
            Self::InFile { error, .. } => error.location(),
            Self::EmptyFile
            | Self::HeaderOnly { .. }
            | Self::BlankName { .. }
            | Self::DuplicateName { .. }
            | Self::NameTooLong { .. }
            | Self::TooManyColumns { .. }
            | Self::Utf16
            | Self::BadEncoding { .. }
            | Self::Compressed { .. }
            | Self::CarriageReturn
            | Self::MissingColumns { .. }
            | Self::Sparse { .. }
            | Self::BadArrow { .. }
            | Self::BadParquet { .. }
            | Self::BadSpreadsheet { .. }
            | Self::BadArchive { .. }
            | Self::BadCompression { .. }
            | Self::TooLarge { .. }
            | Self::Unwritable { .. }
            | Self::BadOption { .. }
            | Self::AmbiguousDate { .. }
            | Self::Io(_)
            | Self::FileChanged => None,
        }
    }
}
