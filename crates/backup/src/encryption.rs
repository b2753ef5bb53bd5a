//! Encrypts backup files in the age format (<https://age-encryption.org/v1>).
//!
//! The first key of the key file encrypts, and every key decrypts. The public key is never stored or shown, so only a
//! holder of the key file can write a file that decrypts. Unencrypted files are therefore rejected when there is a key.

use std::fmt;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{AsyncReadExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;

use crate::error::BackupError;

const MAGIC: &[u8] = b"age-encryption.org/";
/// The size of age's chunks.
const CHUNK_BYTES: usize = 64 << 10;

/// Generates a key, formatted as a line of a key file.
pub fn generate_key() -> String {
    // Every version of the `age` command reads X25519 keys. A key file may contain post-quantum keys too.
    #[allow(deprecated)]
    let key = age::x25519::Identity::generate().to_string();
    key.expose_secret().to_owned()
}

struct Key {
    identity: Box<dyn Identity + Send + Sync>,
    recipient: Box<dyn Recipient + Send + Sync>,
    /// A hash of the public key.
    id: String,
}

impl Key {
    fn new(
        identity: impl Identity + Send + Sync + 'static,
        recipient: impl Recipient + fmt::Display + Send + Sync + 'static,
    ) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 id of a backup key");
        hasher.update(recipient.to_string().as_bytes());
        Self {
            identity: Box::new(identity),
            recipient: Box::new(recipient),
            id: hasher.finalize().to_hex()[..16].to_owned(),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        if let Ok(key) = line.parse::<age::x25519::Identity>() {
            let public = key.to_public();
            return Some(Self::new(key, public));
        }
        let key = line.parse::<age::pq::Identity>().ok()?;
        let public = key.to_public();
        Some(Self::new(key, public))
    }
}

/// The keys of a backup. By default there are none, and files are not encrypted.
#[derive(Clone, Default)]
pub struct Encryption {
    keys: Arc<[Key]>,
    allows_unencrypted: bool,
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.keys.iter().map(|key| &key.id);
        f.debug_list().entries(ids).finish()
    }
}

impl Encryption {
    /// Reads a key file, if there is one.
    ///
    /// # Errors
    /// The file cannot be read, contains no key, or has a line that is not a key.
    pub fn from_file(path: Option<&Path>) -> Result<Self, BackupError> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot be read: {error}"));
        let parsed = text.and_then(|text| Self::parse(&text));
        parsed.map_err(|problem| BackupError::Key {
            place: format!("the encryption key file {}", path.display()),
            problem,
        })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let keys = lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .map(|(number, line)| {
                Key::parse(line).ok_or_else(|| {
                    format!("has no age secret key (AGE-SECRET-KEY-…) on line {number}")
                })
            });
        let keys: Arc<[Key]> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Err("contains no key; create one with `quorate snapshot keygen`".to_owned());
        }
        Ok(Self {
            keys,
            allows_unencrypted: false,
        })
    }

    /// Also allows reading unencrypted files.
    pub fn allowing_unencrypted(self) -> Self {
        Self {
            allows_unencrypted: true,
            ..self
        }
    }

    /// The ID of the key that encrypts; empty without keys.
    pub fn key_id(&self) -> &str {
        self.keys.first().map_or("", |key| &key.id)
    }

    pub(crate) fn has_key(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.id == id)
    }

    /// Creates the encoder for one file.
    pub(crate) fn encoder(&self) -> io::Result<Encoder> {
        let Some(key) = self.keys.first() else {
            return Ok(Encoder(None));
        };
        let recipient: &dyn Recipient = &*key.recipient;
        let encryptor = Encryptor::with_recipients([recipient].into_iter());
        let output = Output::default();
        let writer = encryptor
            .map_err(io::Error::other)?
            .wrap_output(output.clone())?;
        Ok(Encoder(Some((writer, output))))
    }

    /// Encrypts a whole file.
    pub(crate) fn encrypt(&self, content: Bytes) -> io::Result<Bytes> {
        let Encoder(Some((mut writer, output))) = self.encoder()? else {
            return Ok(content);
        };
        writer.write_all(&content)?;
        writer.finish()?;
        Ok(output.take())
    }

    /// Whether a file that begins with `start` is encrypted. Fails if the file is encrypted and there is no key, or if
    /// it is unencrypted and that is not allowed. `place` names the file in errors.
    pub(crate) fn is_encrypted(&self, start: &[u8], place: &str) -> Result<bool, BackupError> {
        let is_encrypted = start.starts_with(MAGIC);
        // A file with neither prefix is corrupt, which the caller detects when it parses the file.
        let is_unencrypted = start.starts_with(b"QUOR");
        let problem = if is_encrypted && self.keys.is_empty() {
            "is encrypted; pass the key file with --encryption-key-file, or the replica's --config"
        } else if is_unencrypted && !self.keys.is_empty() && !self.allows_unencrypted {
            "is not encrypted, so the key cannot authenticate it. If it was written before encryption was enabled, \
             add --allow-unencrypted"
        } else {
            return Ok(is_encrypted);
        };
        Err(BackupError::Key {
            place: place.to_owned(),
            problem: problem.to_owned(),
        })
    }

    fn identities(&self) -> impl Iterator<Item = &dyn Identity> {
        self.keys.iter().map(|key| &*key.identity as &dyn Identity)
    }

    /// Decrypts a whole file. If no key matches, the error wraps a [`BackupError`].
    pub(crate) fn decrypt(&self, file: &[u8], place: &str) -> io::Result<Bytes> {
        let reader = Decryptor::new_buffered(file).and_then(|it| it.decrypt(self.identities()));
        let mut content = Vec::with_capacity(file.len());
        let mut reader = reader.map_err(|error| undecryptable(error, place))?;
        Read::read_to_end(&mut reader, &mut content)?;
        Ok(content.into())
    }

    /// Like [`decrypt`](Self::decrypt), for a file that arrives in chunks.
    pub(crate) async fn decrypt_stream(
        &self,
        file: BoxStream<'static, io::Result<Bytes>>,
        place: &str,
    ) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
        let decryptor = Decryptor::new_async_buffered(file.into_async_read()).await;
        let reader = decryptor.and_then(|it| it.decrypt_async(self.identities()));
        let reader = reader.map_err(|error| undecryptable(error, place))?;
        let chunks = stream::try_unfold(reader, async |mut reader| {
            let mut chunk = vec![0; CHUNK_BYTES];
            let length = reader.read(&mut chunk).await?;
            chunk.truncate(length);
            Ok((length > 0).then(|| (chunk.into(), reader)))
        });
        Ok(chunks.boxed())
    }
}

fn undecryptable(error: DecryptError, place: &str) -> io::Error {
    match error {
        DecryptError::Io(error) => error,
        DecryptError::NoMatchingKeys => io::Error::other(BackupError::Key {
            place: place.to_owned(),
            problem: "is encrypted with a key that is not in the key file; add the key that the cluster used at \
                      that time"
                .to_owned(),
        }),
        other => io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it cannot be decrypted: {other}"),
        ),
    }
}

/// A shared output buffer. age's writer gives no access to its output until it is finished.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Output {
    fn take(&self) -> Bytes {
        std::mem::take(&mut *self.0.lock()).into()
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encrypts a file chunk by chunk, or passes the chunks through if there is no key.
pub(crate) struct Encoder(Option<(StreamWriter<Output>, Output)>);

impl Encoder {
    /// Encodes a chunk, and returns the output that is ready.
    pub fn push(&mut self, chunk: Bytes) -> io::Result<Bytes> {
        let Some((writer, output)) = &mut self.0 else {
            return Ok(chunk);
        };
        writer.write_all(&chunk)?;
        Ok(output.take())
    }

    /// Returns the remaining output.
    pub fn finish(self) -> io::Result<Bytes> {
        match self.0 {
            Some((writer, _)) => Ok(writer.finish()?.take()),
            None => Ok(Bytes::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_first_key_encrypts_and_any_key_decrypts() {
        let (old, new) = (generate_key(), generate_key());
        let keys = |text: String| Encryption::parse(&text).unwrap();
        let file = keys(old.clone()).encrypt("secret".into()).unwrap();
        let rotated = keys(format!("\u{feff}# new\r\n {new} \r\n\r\n{old}"));
        assert_eq!(rotated.decrypt(&file, "f").unwrap(), "secret");
        let error = keys(new.clone()).decrypt(&file, "f").unwrap_err();
        assert!(error.to_string().contains("not in the key file"), "{error}");
        let file = rotated.encrypt("secret".into()).unwrap();
        assert_eq!(keys(new).decrypt(&file, "f").unwrap(), "secret");
        assert!(keys(old).decrypt(&file, "f").is_err());
    }

    #[test]
    fn a_changed_or_truncated_file_does_not_decrypt() {
        let keys = Encryption::parse(&generate_key()).unwrap();
        let file = keys.encrypt("secret".into()).unwrap();
        for at in (0..file.len()).step_by(7) {
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            assert!(keys.decrypt(&changed, "f").is_err(), "byte {at}");
            assert!(keys.decrypt(&file[..at], "f").is_err(), "cut at {at}");
        }
    }

    #[test]
    fn an_error_does_not_show_the_key() {
        let key = generate_key();
        let error = Encryption::parse(&format!("# one\n{}", &key[..key.len() - 1])).unwrap_err();
        assert_eq!(error, "has no age secret key (AGE-SECRET-KEY-…) on line 2");
        assert!(Encryption::parse("# none").unwrap_err().contains("keygen"));
    }
}
