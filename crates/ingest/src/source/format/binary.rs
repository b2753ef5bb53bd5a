//! Binary formats that users mistake for Parquet, apart from NumPy's.

/// The largest dimension that a file of raw vectors is assumed to have.
const DIM_MAX: u64 = 65_536;

/// How to get a Parquet file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    /// A command that writes the uncompressed content to stdout.
    Decompress(&'static str),
    /// A command that extracts an archive.
    Extract(&'static str),
    /// Python's imports, and an expression that reads the file `f` into a `DataFrame`.
    Frame(&'static str, &'static str),
    /// Python's imports besides NumPy and pandas, and statements that read the file `f` into the matrix `v`.
    Matrix(&'static str, &'static str),
    /// Text for a format that no single command converts.
    Advice(&'static str),
}
use Remedy::{Advice, Decompress, Extract, Frame, Matrix};

/// A description such as `an ORC file`, and its remedy.
pub(super) type Binary = (&'static str, Remedy);

const FEATHER: Remedy = Frame("pandas as pd", "pd.read_feather(f)");
const PICKLE: Binary = (
    "a Python pickle",
    Advice(
        "loading a pickle runs its code, so only if you trust the file, load it with pandas.read_pickle and write the \
         rows with DataFrame.to_parquet",
    ),
);
pub(super) const GZIP: Binary = ("a gzip file", Decompress("gzip -dc"));
pub(super) const ZIP: Binary = ("a ZIP archive", Extract("unzip"));
pub(super) const EXCEL: Binary = (
    "an Excel workbook",
    Advice(
        "read it with pandas.read_excel, turn the vector column into lists, and write it with DataFrame.to_parquet",
    ),
);
pub(super) const TORCH: Binary = (
    "a PyTorch file",
    Matrix(", torch", "v = torch.load(f, weights_only=True).numpy(); "),
);
const UNKNOWN: Binary = (
    "a binary file in an unrecognized format",
    Advice(
        "write the rows as Parquet, for example with DataFrame.to_parquet in pandas. If it should be Parquet, its \
         beginning is corrupt",
    ),
);

/// The offset and bytes of each signature.
const SIGNATURES: &[(usize, &[u8], Binary)] = &[
    (0, b"ARROW1", ("an Arrow IPC (Feather) file", FEATHER)),
    (0, b"FEA1", ("a Feather file", FEATHER)),
    (
        0,
        b"ORC",
        ("an ORC file", Frame("pandas as pd", "pd.read_orc(f)")),
    ),
    (
        0,
        b"Obj\x01",
        (
            "an Avro file",
            Frame(
                "fastavro, pandas as pd",
                "pd.DataFrame(fastavro.reader(open(f, 'rb')))",
            ),
        ),
    ),
    (
        0,
        b"\x89HDF",
        (
            "an HDF5 file",
            Matrix(
                ", h5py",
                "h = h5py.File(f); v = h['train' if 'train' in h else list(h)[0]][:]; ",
            ),
        ),
    ),
    (
        0,
        b"SQLite format 3",
        (
            "an SQLite database",
            Advice("read the table with pandas.read_sql, and write it with DataFrame.to_parquet"),
        ),
    ),
    (0, b"\xd0\xcf\x11\xe0", EXCEL),
    (
        0,
        b"\x28\xb5\x2f\xfd",
        ("a zstd file", Decompress("zstd -dc")),
    ),
    (0, b"\xfd7zXZ\0", ("an xz file", Decompress("xz -dc"))),
    (0, b"BZh", ("a bzip2 file", Decompress("bzip2 -dc"))),
    (
        0,
        b"\x04\x22\x4d\x18",
        ("an LZ4 file", Decompress("lz4 -dc")),
    ),
    (0, b"7z\xbc\xaf", ("a 7z archive", Extract("7z x"))),
    (257, b"ustar", ("a tar archive", Extract("tar -xf"))),
    (
        8,
        b"{\"",
        (
            "a safetensors file",
            Matrix(
                ", safetensors.numpy as st",
                "v = next(iter(st.load_file(f).values())); ",
            ),
        ),
    ),
];

/// Identifies a file of `length` bytes that begins with `head`. `None` if its beginning was probably lost.
pub(super) fn detect(head: &[u8], length: u64) -> Option<Binary> {
    let has = |at: usize, bytes: &[u8]| head.get(at..).is_some_and(|rest| rest.starts_with(bytes));
    let signed = SIGNATURES.iter().find(|(at, bytes, _)| has(*at, bytes));
    // Raw vectors come before the short signatures below, which a dimension can resemble.
    if let Some(found) = signed.map(|it| it.2).or_else(|| raw_vectors(head, length)) {
        return Some(found);
    }
    match head {
        [0x80, 2..=5, ..] => Some(PICKLE),
        [0xff, 0xff, 0xff, 0xff, _, _, _, 0, ..] => Some((
            "an Arrow IPC stream",
            Frame("pyarrow as pa", "pa.ipc.open_stream(f).read_pandas()"),
        )),
        // An interrupted download or a crash leaves zeros.
        _ if head.iter().take(8).all(|byte| *byte == 0) => None,
        _ => Some(UNKNOWN),
    }
}

/// The formats of ANN benchmarks. They have no signature, but their header determines their length.
fn raw_vectors(head: &[u8], length: u64) -> Option<Binary> {
    let number = |at: u64| {
        let bytes = head.get(usize::try_from(at).ok()?..)?.first_chunk()?;
        Some(u64::from(u32::from_le_bytes(*bytes)))
    };
    let first = number(0)?;
    // Each row begins with the dimension.
    let has_rows_of = |width: u64| {
        let row = 4 + first * width;
        (1..=DIM_MAX).contains(&first) && (length == row || number(row) == Some(first))
    };
    // Bytes first: for some dimensions, a row of floats is as long as several rows of bytes.
    if has_rows_of(1) {
        let read = "d = np.fromfile(f, 'i4', 1)[0]; v = np.fromfile(f, 'u1').reshape(-1, d + 4)[:, 4:].astype('f4'); ";
        return Some(("a file of raw vectors (.bvecs)", Matrix("", read)));
    }
    if has_rows_of(4) {
        let read = "a = np.fromfile(f, 'i4'); v = a.reshape(-1, a[0] + 1)[:, 1:].view('f4'); ";
        return Some(("a file of raw vectors (.fvecs or .ivecs)", Matrix("", read)));
    }
    // The file begins with the number of rows and the dimension.
    let second = number(4)?;
    let is_fbin = first > 0 && (1..=DIM_MAX).contains(&second) && length == 8 + first * second * 4;
    let read = "v = np.fromfile(f, 'f4', offset=8).reshape(np.fromfile(f, 'i4', 2)); ";
    is_fbin.then_some(("a file of raw vectors (.fbin)", Matrix("", read)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(bytes: &[u8]) -> &'static str {
        detect(bytes, bytes.len() as u64).map_or("", |it| it.0)
    }

    #[test]
    fn raw_vectors_are_recognized_at_any_dimension() {
        // 640 begins like a pickle.
        for dim in [2_u32, 8, 96, 128, 640, 1536] {
            let row = |value: &[u8]| [&dim.to_le_bytes()[..], &value.repeat(dim as usize)].concat();
            let half = 0.5_f32.to_le_bytes();
            for rows in [1_u32, 5] {
                assert!(
                    name(&row(&half).repeat(rows as usize)).contains(".fvecs"),
                    "{dim}"
                );
                assert!(
                    name(&row(&[7]).repeat(rows as usize)).contains(".bvecs"),
                    "{dim}"
                );
                let values = half.repeat((rows * dim) as usize);
                let fbin = [&rows.to_le_bytes()[..], &dim.to_le_bytes(), &values].concat();
                assert!(name(&fbin).contains(".fbin"), "{dim}");
            }
        }
    }

    #[test]
    fn every_prefix_of_a_signature_is_handled() {
        for (at, signature, (expected, _)) in SIGNATURES {
            let head = [&vec![1; *at][..], signature, &[0xee; 8]].concat();
            assert_eq!(name(&head), *expected);
            (0..head.len()).for_each(|length| _ = name(&head[..length]));
        }
        assert_eq!(name(b"\x80\x04\x95\x10\0\0\0\0\0\0"), PICKLE.0);
        assert_eq!(name(b"\xff\xff\xff\xff\xd0\0\0\0"), "an Arrow IPC stream");
        assert_eq!(name(b"\x07\x99\x01\x42\0\0\0\x11"), UNKNOWN.0);
    }
}
