//! This crate's public error types.

use std::path::PathBuf;
use std::time::Duration;

use quorate_binlog::BinlogError;
use quorate_binlog::schema::SchemaError;
use quorate_rpc::ClientError;

/// The Parquet file cannot be used. Found before anything is created or sent, unless the file
/// changes while it is read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The file cannot be opened.
    #[error("cannot open {}", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The file is in another format, such as CSV.
    #[error("{} is {format}, not a Parquet file; {advice}", path.display())]
    NotParquet {
        /// The file.
        path: PathBuf,
        /// The format, as detected from the content: `a CSV file`.
        format: &'static str,
        /// How to convert or fetch the file.
        advice: String,
    },
    /// The file is truncated or corrupt.
    #[error(
        "{} is not a complete Parquet file: {reason}; it may be truncated or corrupt, so copy or \
         download it again", path.display()
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the reader says.
        reason: String,
    },
    /// A file that uses a part of Parquet that this program cannot read.
    #[error(
        "{} uses an unsupported Parquet feature: {reason}; rewrite the file without that feature", path.display()
    )]
    Unsupported {
        /// The file.
        path: PathBuf,
        /// What the reader says.
        reason: String,
    },
    /// A column is compressed in a way that this program cannot read.
    #[error(
        "{}, column {column:?}: {codec} compression is not supported; rewrite the file with zstd, snappy, gzip, \
         brotli, lz4 or no compression", path.display()
    )]
    Codec {
        /// The file.
        path: PathBuf,
        /// Name of the column.
        column: String,
        /// Name of the codec.
        codec: &'static str,
    },
    /// A column to leave out is not there.
    #[error("{} has no column {column:?} to skip; its columns are {columns}", path.display())]
    NoColumn {
        /// The file.
        path: PathBuf,
        /// As it was named.
        column: String,
        /// Names of the columns.
        columns: String,
    },
    /// A file without rows, of which no collection can be made.
    #[error(
        "{} has no rows, so its vector dimension is unknown; start with a file that has rows",
        path.display()
    )]
    NoRows {
        /// The file.
        path: PathBuf,
    },
    /// No column can be a vector field.
    #[error(
        "{} has no vector column: one column must be a list of floats with the same length in \
         every row (columns: {columns})", path.display()
    )]
    NoVector {
        /// The file.
        path: PathBuf,
        /// Names and types of the columns.
        columns: String,
    },
    /// No column can be the primary key.
    #[error(
        "{} has no column for the primary key: {reason}; choose an integer or string column with \
         --primary-key", path.display()
    )]
    NoKey {
        /// The file.
        path: PathBuf,
        /// What was looked for.
        reason: String,
    },
    /// A column as a whole is wrong.
    #[error(
        "{}, column {column:?}: {reason}; correct the column, or skip it with --skip-columns",
        path.display()
    )]
    Column {
        /// The file.
        path: PathBuf,
        /// Name of the column.
        column: String,
        /// What is wrong.
        reason: String,
    },
    /// One value is wrong. The message counts rows from 1.
    #[error("{}, column {column:?}, row {} (counted from 1): {reason}", path.display(), row + 1)]
    Value {
        /// The file.
        path: PathBuf,
        /// Name of the column.
        column: String,
        /// Row within the file, from 0.
        row: u64,
        /// What is wrong.
        reason: String,
    },
    /// The file is not what it was when it was opened.
    #[error("{} changed while it was being read; run the command again", path.display())]
    Changed {
        /// The file.
        path: PathBuf,
    },
}

/// The collection cannot be found, or does not suit the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CollectionError {
    /// No collection can be made from the file.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// There is no such collection.
    #[error("collection {name:?} does not exist; create it first, or ingest with --create")]
    Absent {
        /// Its name.
        name: String,
    },
    /// There is no such partition.
    #[error(
        "collection {collection:?} has no partition {partition:?}; create it first, \
         or ingest with --create"
    )]
    NoPartition {
        /// The collection.
        collection: String,
        /// The partition.
        partition: String,
    },
    /// A column of the file and the field of the collection differ.
    #[error("column {column:?} does not match collection {collection:?}: {reason}")]
    Column {
        /// The collection.
        collection: String,
        /// Name of the column or field.
        column: String,
        /// How they differ.
        reason: String,
    },
    /// The collection's own schema is not one this program can work with.
    #[error("the schema of collection {collection:?} cannot be used")]
    Schema {
        /// The collection.
        collection: String,
        /// What is wrong.
        source: SchemaError,
    },
    /// Something else about the collection is not usable.
    #[error("collection {collection:?} cannot be used: {reason}")]
    Unusable {
        /// The collection.
        collection: String,
        /// What is wrong.
        reason: String,
    },
    /// The coordinator refused or was not reached.
    #[error("cannot {action}")]
    Coordinator {
        /// What was asked of it.
        action: String,
        /// Its answer.
        source: ClientError,
    },
}

/// An ingest ended without all rows stored. Running it again continues where it ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IngestError {
    /// The file cannot be used.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The collection cannot be used.
    #[error(transparent)]
    Collection(#[from] CollectionError),
    /// An option has a value that makes no sense.
    #[error("{option} {reason}")]
    Option {
        /// The option.
        option: &'static str,
        /// What is wrong with its value.
        reason: String,
    },
    /// The coordinator or a data node refused for good.
    #[error("channel {channel}: {by} rejected the request to {action}: {message}")]
    Refused {
        /// The channel.
        channel: String,
        /// Who refused.
        by: String,
        /// What was asked.
        action: &'static str,
        /// The answer.
        message: String,
    },
    /// There was no progress for the stall timeout.
    #[error(
        "channel {channel}: no progress for {waited:.1?}; {missing} of {total} rows are not stored, starting at \
         ordinal {first_missing}; owner: {owner}; last error: {last}; run the same ingest again to resume"
    )]
    Stalled {
        /// The channel.
        channel: String,
        /// How long there was no progress.
        waited: Duration,
        /// Rows not known to be stored.
        missing: u64,
        /// Rows of the channel.
        total: u64,
        /// Ordinal of the first row not known to be stored.
        first_missing: u64,
        /// Who owned the channel, as far as known.
        owner: String,
        /// Why the last attempt failed.
        last: String,
    },
    /// Rows of the file were stored before, and rows have left the partition since.
    #[error(
        "channel {channel}: some previously ingested rows of this file have since been removed from the partition, \
         and the stored rows cannot be read to find out which: {reason}; pass the data nodes' object store with \
         --object-store, or skip removed rows with --skip-deleted"
    )]
    Unseen {
        /// The channel.
        channel: String,
        /// Why they cannot be read.
        reason: String,
    },
    /// The caller cancelled it.
    #[error("cancelled; run the same ingest again to resume")]
    Cancelled,
    /// A part of the program itself failed.
    #[error("internal error: {0}")]
    Internal(String),
}

/// A comparison could not be made at all. (Differences are no error: they are in the report.)
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VerifyError {
    /// The file cannot be used.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The collection cannot be used.
    #[error(transparent)]
    Collection(#[from] CollectionError),
    /// There is no such object store.
    #[error(
        "object store {url:?} is not a directory on this machine; specify the store that the data nodes write to"
    )]
    NoStore {
        /// Its address as given.
        url: String,
    },
    /// The rows are in another object store.
    #[error(
        "object store {url:?} does not hold this cluster's files; omit --object-store (QUORATE_OBJECT_STORE), or \
         specify the store that the data nodes write to"
    )]
    OtherStore {
        /// Its address as given.
        url: String,
    },
    /// A file without the vectors asked for.
    #[error("{path} has no column {column:?} of fixed-length vectors compatible with a {kind}")]
    NoVectors {
        /// The file.
        path: String,
        /// The column.
        column: String,
        /// Type of the field.
        kind: &'static str,
    },
    /// A share of the rows that is not from 0 to 1.
    #[error("the fraction of rows must be between 0 and 1, not {fraction}")]
    Fraction {
        /// As given.
        fraction: f64,
    },
    /// The object store cannot be opened, or an object that was read could not be read again.
    #[error(transparent)]
    Store(#[from] BinlogError),
    /// A part of the program itself failed.
    #[error("internal error: {0}")]
    Internal(String),
}

/// Deletes are not known to be stored. Deleting the same keys again is harmless.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeleteError {
    /// The collection cannot be used.
    #[error(transparent)]
    Collection(#[from] CollectionError),
    /// The keys do not suit the collection.
    #[error("{0}")]
    Keys(String),
    /// The coordinator or a data node refused for good.
    #[error("channel {channel}: {by} rejected the request to {action}: {message}")]
    Refused {
        /// The channel.
        channel: String,
        /// Who refused.
        by: String,
        /// What was asked.
        action: &'static str,
        /// The answer.
        message: String,
    },
    /// There was no progress for the stall timeout.
    #[error(
        "channel {channel}: {keys} deletes are still unconfirmed after {waited:.1?}; owner: {owner}; last error: \
         {last}; it is safe to repeat the delete"
    )]
    Stalled {
        /// The channel.
        channel: String,
        /// Deletes of the channel.
        keys: usize,
        /// How long it was tried.
        waited: Duration,
        /// Who owned the channel, as far as known.
        owner: String,
        /// Why the last attempt failed.
        last: String,
    },
}
