//! The source Parquet file: opened once, identified by a hash of its contents, with inferred column types.
//!
//! All reads are positional reads on one file descriptor, so concurrent readers do not interfere, and replacing the
//! file at its path has no effect. Everything here blocks; callers must use blocking threads.

mod blocks;
mod bound;
mod convert;
mod folders;
mod format;
mod infer;
mod int96;
mod json;
mod names;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};
use parquet::basic::Compression;
use parquet::errors::Result as ParquetResult;
use parquet::file::reader::{ChunkReader, Length};
use quorate_binlog::{FieldType, Schema};

use crate::error::SourceError;

pub(crate) use blocks::BlockReader;
pub(crate) use bound::BoundSource;
use infer::ColumnOrigin;
pub use infer::SourceColumn;
pub(crate) use names::composed;

/// An open Parquet file whose columns can be the fields of a collection.
#[derive(Debug, Clone)]
pub struct SourceFile {
    path: PathBuf,
    chunks: Chunks,
    modified: Option<SystemTime>,
    metadata: ArrowReaderMetadata,
    columns: Vec<SourceColumn>,
    /// Index in `columns`, or why there is none.
    primary_key: Result<usize, String>,
}

impl SourceFile {
    /// Opens a file and works out the type of each column and the primary key: the column named,
    /// else `id`, else the first int64 or string column.
    pub fn open(path: &Path, primary_key: Option<&str>) -> Result<SourceFile, SourceError> {
        Self::open_without(path, primary_key, &[])
    }

    /// The same, as if the file did not have some columns. Each text is the name of one, or several
    /// names with commas between them.
    pub fn open_without(
        path: &Path,
        primary_key: Option<&str>,
        skip_columns: &[String],
    ) -> Result<SourceFile, SourceError> {
        // The Parquet reader panics on some damaged input; here damage is an error.
        guarded(path, || {
            Self::open_unguarded(path, primary_key, skip_columns)
        })
    }

    fn open_unguarded(
        path: &Path,
        primary_key: Option<&str>,
        skip_columns: &[String],
    ) -> Result<SourceFile, SourceError> {
        let failed = |source| SourceError::Open {
            path: path.to_owned(),
            source,
        };
        let file = File::open(path).map_err(failed)?;
        let about = file.metadata().map_err(failed)?;
        if about.is_dir() {
            return Err(failed(io::Error::other(
                "it is a directory; pass the Parquet files in it",
            )));
        }
        if !about.is_file() {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        let chunks = Chunks {
            file: Arc::new(file),
            len: about.len(),
        };
        let metadata = ArrowReaderMetadata::load(&chunks, Default::default()).map_err(|error| {
            let content = ReadFrom {
                file: Arc::clone(&chunks.file),
                at: 0,
            };
            format::not_parquet(path, content, about.len())
                .unwrap_or_else(|| unreadable(path, error))
        })?;
        let mut source = SourceFile {
            path: path.to_owned(),
            chunks,
            modified: about.modified().ok(),
            metadata,
            columns: Vec::new(),
            primary_key: Err(String::new()),
        };
        source.check_row_groups()?;
        source.columns = infer::columns(&source, skip_columns)?;
        source.read_times_exactly()?;
        source.primary_key = infer::primary_key(&source.columns, primary_key);
        if primary_key.is_some() {
            source.primary_key()?;
        }
        Ok(source)
    }

    fn read_times_exactly(&mut self) -> Result<(), SourceError> {
        let origins = self.columns.iter().map(|column| &column.origin);
        let roots: BTreeSet<usize> = origins
            .filter_map(|origin| match origin {
                ColumnOrigin::File(root) => Some(*root),
                ColumnOrigin::Folder(_) => None,
            })
            .collect();
        let Some(metadata) = int96::fitting(self, &roots)? else {
            return Ok(());
        };
        for column in &mut self.columns {
            if let ColumnOrigin::File(root) = column.origin {
                column.data_type = metadata.schema().field(root).data_type().clone();
            }
        }
        self.metadata = metadata;
        Ok(())
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Columns in the order of the file.
    pub fn columns(&self) -> &[SourceColumn] {
        &self.columns
    }

    /// The column that is the primary key of a collection made from this file, and the type of its
    /// field.
    ///
    /// # Errors
    /// No column can be it, or it is not clear which one.
    pub fn primary_key(&self) -> Result<(&SourceColumn, FieldType), SourceError> {
        let column = self.primary_key.as_ref().map(|at| &self.columns[*at]);
        let key = column.map(|column| Some((column, column.key_kind()?)));
        match key {
            Ok(Some(key)) => Ok(key),
            reason => Err(SourceError::NoKey {
                path: self.path.clone(),
                reason: reason.err().cloned().unwrap_or_default(),
            }),
        }
    }

    /// The column for a field's name; none if there is none, or several could be it.
    pub(crate) fn column(&self, name: &str) -> Option<&SourceColumn> {
        let columns: Vec<&str> = self.columns.iter().map(|c| c.name.as_str()).collect();
        match names::candidates(name, &columns)[..] {
            [at] => Some(&self.columns[at]),
            _ => None,
        }
    }

    /// The columns that are the fields of a collection made from this file, with their types. The
    /// row numbers of pandas are passed over, unless they are the primary key.
    pub(crate) fn fields(&self) -> Result<Vec<(&SourceColumn, FieldType)>, SourceError> {
        let vector = |column: &SourceColumn| matches!(column.kind, Ok(kind) if kind.is_vector());
        if self.rows() == 0 && !self.columns.iter().any(vector) {
            return Err(SourceError::NoRows {
                path: self.path.clone(),
            });
        }
        let key = self.primary_key()?;
        let mut fields = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            if column.origin == key.0.origin {
                fields.push(key);
            } else if !column.row_index {
                let kind = column.kind.clone().map_err(|reason| SourceError::Column {
                    path: self.path.clone(),
                    column: column.name.clone(),
                    reason,
                })?;
                fields.push((column, kind));
            }
        }
        if !fields.iter().any(|(_, kind)| kind.is_vector()) {
            let names = self.columns.iter();
            let names: Vec<String> = names
                .map(|column| format!("{} {}", column.name, column.type_name()))
                .collect();
            return Err(SourceError::NoVector {
                path: self.path.clone(),
                columns: names.join(", "),
            });
        }
        Ok(fields)
    }

    /// For each field of a schema the index of its column in [`SourceFile::columns`].
    pub(crate) fn places(&self, schema: &Schema) -> Vec<Option<usize>> {
        let fields = schema.fields().iter().map(|field| field.name.as_str());
        let columns = self.columns.iter().map(|column| column.name.as_str());
        names::pair(&fields.collect::<Vec<_>>(), &columns.collect::<Vec<_>>())
    }

    /// Number of rows.
    pub fn rows(&self) -> u64 {
        self.row_group_rows().sum()
    }

    /// BLAKE3 of the file's bytes, and of the columns that the names of its folders add.
    pub fn hash(&self) -> Result<[u8; 32], SourceError> {
        let failed = |source| SourceError::Open {
            path: self.path.clone(),
            source,
        };
        let mut hasher = blake3::Hasher::new();
        let mut buffer = vec![0; 256 * 1024];
        let mut at = 0;
        loop {
            let count = match self.chunks.file.read_at(&mut buffer, at) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(failed(error)),
            };
            hasher.update(&buffer[..count]);
            at += count as u64;
        }
        self.check_unchanged()?;
        // Two folders may have files of the same bytes, whose rows are not the same.
        for column in &self.columns {
            if let ColumnOrigin::Folder(value) = &column.origin {
                for text in [Some(&column.name), value.as_ref()] {
                    let length = text.map_or(u64::MAX, |text| text.len() as u64);
                    hasher.update(&length.to_le_bytes());
                    hasher.update(text.map_or(&[], |text| text.as_bytes()));
                }
            }
        }
        Ok(*hasher.finalize().as_bytes())
    }

    /// Fails when the file was written to since it was opened.
    pub(crate) fn check_unchanged(&self) -> Result<(), SourceError> {
        let unchanged = self.chunks.file.metadata().is_ok_and(|about| {
            about.len() == self.chunks.len && about.modified().ok() == self.modified
        });
        if unchanged {
            return Ok(());
        }
        Err(SourceError::Changed {
            path: self.path.clone(),
        })
    }

    pub(super) fn row_group_rows(&self) -> impl Iterator<Item = u64> + '_ {
        // Checked at opening not to be negative.
        let groups = self.metadata.metadata().row_groups().iter();
        groups.map(|group| group.num_rows().max(0) as u64)
    }

    pub(super) fn builder(&self) -> ParquetRecordBatchReaderBuilder<Chunks> {
        ParquetRecordBatchReaderBuilder::new_with_metadata(
            self.chunks.clone(),
            self.metadata.clone(),
        )
    }

    pub(super) fn unreadable(&self, reason: impl ToString) -> SourceError {
        unreadable(&self.path, reason)
    }

    /// Checks that all columns lie within the file: a damaged footer may say otherwise.
    fn check_row_groups(&self) -> Result<(), SourceError> {
        for group in self.metadata.metadata().row_groups() {
            if group.num_rows() < 0 {
                return Err(self.unreadable("its footer states a negative number of rows"));
            }
            for chunk in group.columns() {
                if chunk.compression() == Compression::LZO {
                    return Err(SourceError::Codec {
                        path: self.path.clone(),
                        column: chunk.column_path().string(),
                        codec: "LZO",
                    });
                }
                let start = chunk
                    .dictionary_page_offset()
                    .unwrap_or(chunk.data_page_offset())
                    .min(chunk.data_page_offset());
                let end = start.checked_add(chunk.compressed_size());
                let inside = start >= 0
                    && end.is_some_and(|end| end >= start && end as u64 <= self.chunks.len);
                if !inside {
                    return Err(self.unreadable(format!(
                        "its footer places column {:?} beyond the end of the file",
                        chunk.column_path().string()
                    )));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn unreadable(path: &Path, reason: impl ToString) -> SourceError {
    let (path, reason) = (path.to_owned(), reason.to_string());
    // The reader's errors are only text here. Those with these words are about undamaged files that use a part of
    // Parquet which the reader does not know.
    let beyond = [
        "NYI",
        "not supported",
        "not yet",
        "Disabled feature",
        "encrypt",
    ];
    match beyond.iter().any(|words| reason.contains(words)) {
        true => SourceError::Unsupported { path, reason },
        false => SourceError::Unreadable { path, reason },
    }
}

/// Runs code that reads Parquet; a panic in it counts as damage of the file.
pub(super) fn guarded<T>(
    path: &Path,
    read: impl FnOnce() -> Result<T, SourceError>,
) -> Result<T, SourceError> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(read))
        .unwrap_or_else(|_| Err(unreadable(path, "its contents are corrupt")))
}

/// Positional reads of one open file.
#[derive(Debug, Clone)]
pub(super) struct Chunks {
    file: Arc<File>,
    len: u64,
}

impl Length for Chunks {
    fn len(&self) -> u64 {
        self.len
    }
}

impl ChunkReader for Chunks {
    type T = io::BufReader<ReadFrom>;

    fn get_read(&self, start: u64) -> ParquetResult<Self::T> {
        Ok(io::BufReader::new(ReadFrom {
            file: Arc::clone(&self.file),
            at: start,
        }))
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        if start
            .checked_add(length as u64)
            .is_none_or(|end| end > self.len)
        {
            return Err(parquet::errors::ParquetError::EOF(format!(
                "cannot read {length} bytes at offset {start}: the file has {} bytes",
                self.len
            )));
        }
        let mut buffer = vec![0; length];
        self.file.read_exact_at(&mut buffer, start)?;
        Ok(buffer.into())
    }
}

/// A sequential reader that begins at an offset.
#[derive(Debug)]
pub(super) struct ReadFrom {
    file: Arc<File>,
    at: u64,
}

impl Read for ReadFrom {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.at)?;
        self.at += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
