//! Converts text datasets to plain UTF-8. They may be compressed, in other encodings, a column of a table,
//! chats, or a folder of files.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::datasets::{Contents, Example, Files, Rejection, Source, Split};
use crate::decoding::TextEncoding;
use crate::error::TableError;

/// How documents and chats are written to the plain text.
pub struct Forms<'a> {
    /// The separator between documents.
    pub between: &'a str,
    /// The first line of a chat dataset.
    pub chats: &'a str,
    /// Renders a conversation.
    pub chat: &'a ChatWriter<'a>,
}

/// Renders a conversation as text, or says why it cannot.
pub type ChatWriter<'a> = dyn Fn(&Map<String, Value>) -> Result<String, String> + 'a;

/// Returns the path of the dataset as plain UTF-8 with line feeds: `path` itself if it already is, or else a new file
/// in `folder`. The training files of a folder become one. Without `columns` they are detected. What was found is added to `contents`.
///
/// # Errors
/// Fails if a file holds no text. The error names its type and a remedy.
pub fn plain(
    path: &Path,
    columns: &[String],
    encoding: TextEncoding,
    forms: &Forms<'_>,
    folder: &Path,
    contents: &mut Contents,
) -> Result<PathBuf, TableError> {
    if !path.is_dir() && columns.is_empty() && Source::open(path, encoding)?.is_plain() {
        return Ok(path.to_owned());
    }
    let files = Files::of(path)?.read;
    let into = unused_path(path, "txt", folder);
    let failed = |error| TableError::io(&into, error);
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut out = Texts {
        out: BufWriter::new(File::create(&into).map_err(failed)?),
        forms,
        has_chats: None,
        is_ended: false,
    };
    for (file, _) in files.iter().filter(|(_, split)| *split == Split::Training) {
        Source::open(file, encoding)?.read(columns, contents, &mut |example| out.add(example))?;
    }
    if out.has_chats.is_none() {
        return Err(TableError::file(path, "it contains no text"));
    }
    // The file may be renamed into a session, and must not turn out empty after a power cut.
    out.out.flush().and_then(|()| out.out.get_ref().sync_all()).map_err(failed)?;
    Ok(into.clone())
}

/// A path in `folder` that does not exist yet, for the converted form of `path`.
#[must_use]
pub(crate) fn unused_path(path: &Path, extension: &str, folder: &Path) -> PathBuf {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = name.split('.').next().filter(|name| !name.is_empty()).unwrap_or("texts");
    let numbered = (2_u64..).map(|number| format!("{name}-{number}.{extension}"));
    let names = std::iter::once(format!("{name}.{extension}")).chain(numbered);
    names.map(|name| folder.join(name)).find(|path| !path.exists()).unwrap_or_default()
}

/// Writes the output, example by example.
struct Texts<'b, W> {
    out: W,
    forms: &'b Forms<'b>,
    /// Whether the examples are chats, once there is one.
    has_chats: Option<bool>,
    /// Whether the last document ends with the token that separates documents.
    is_ended: bool,
}

impl<W: Write> Texts<'_, W> {
    fn add(&mut self, example: Example<'_>) -> Result<(), Rejection> {
        let is_chat = matches!(example, Example::Conversation(_));
        let no = |reason: &str| Err(Rejection::Content(reason.into()));
        let is_first = match self.has_chats.replace(is_chat) {
            Some(had_chats) if had_chats != is_chat => {
                return no("chats are mixed with other text: put them in separate files or folders");
            }
            had_chats => had_chats.is_none(),
        };
        let chat;
        let pieces = match example {
            Example::Document { text, begins, .. } => {
                let between = self.forms.between;
                let was_ended = std::mem::replace(&mut self.is_ended, text.trim_end().ends_with(between));
                [if begins && !is_first && !was_ended { between } else { "" }, text]
            }
            Example::Completion(..) => {
                return no(
                    "this session cannot use prompts with completions: write each as {\"text\": \"...\"}",
                );
            }
            Example::Conversation(json) => {
                let object = serde_json::from_str(json).map_err(|error| error.to_string());
                chat = object.and_then(|object| (self.forms.chat)(&object)).map_err(Rejection::Content)?;
                [if is_first { self.forms.chats } else { "" }, &chat]
            }
        };
        pieces.iter().try_for_each(|piece| self.out.write_all(piece.as_bytes())).map_err(Rejection::Disk)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use encoding_rs::{UTF_16LE, WINDOWS_1252};
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;

    const PLAY: &str = "Wer reitet so spät durch Nacht und Wind?\nEs ist der Vater mit seinem Kind;\nEr hat den Knaben wohl in dem Arm,\n";

    const FORMS: Forms<'static> = Forms {
        between: "|",
        chats: "chats: ",
        chat: &|chat| match chat["messages"].as_array() {
            Some(all) if !all.is_empty() => Ok(format!("{};", all.len())),
            _ => Err("no assistant message".into()),
        },
    };

    /// The converted text of a file, or its error.
    fn read(name: &str, bytes: &[u8]) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let into = tempfile::tempdir().unwrap();
        let plain = plain(&path, &[], Default::default(), &FORMS, into.path(), &mut Contents::default())
            .map_err(|error| error.to_string())?;
        Ok(std::fs::read_to_string(plain).unwrap())
    }

    #[test]
    fn texts_are_the_same_however_they_were_saved() {
        let mut gzip = Vec::new();
        GzEncoder::new(PLAY.as_bytes(), Compression::fast()).read_to_end(&mut gzip).unwrap();
        let wide: Vec<u8> = PLAY.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(UTF_16LE.decode(&wide).0, PLAY);
        let forms = [
            ("play.txt", PLAY.as_bytes().to_vec()),
            ("play", [b"\xef\xbb\xbf", PLAY.as_bytes()].concat()),
            ("play.txt", PLAY.replace('\n', "\r\n").into_bytes()),
            ("play.txt", [b"\xff\xfe", &wide[..]].concat()),
            ("play.txt.gz", gzip),
            ("play.txt.zst", zstd::encode_all(PLAY.as_bytes(), 1).unwrap()),
        ];
        for (name, bytes) in forms {
            assert_eq!(read(name, &bytes).as_deref(), Ok(PLAY), "{name} {:?}", &bytes[..8]);
        }
        let refusal = read("play.txt", &WINDOWS_1252.encode(PLAY).0).unwrap_err();
        assert!(refusal.contains("line 1 is not valid UTF-8") && refusal.contains("--encoding"), "{refusal}");
    }

    #[test]
    fn lines_of_json_are_texts_of_their_own() {
        let lines =
            "{\"id\": 1, \"text\": \"one\\ntwo\"}\n\n{\"id\": 2, \"text\": \"\"}\n{\"text\": \"three\"}";
        assert_eq!(read("a.jsonl", lines.as_bytes()).as_deref(), Ok("one\ntwo|three"));
        let error = |name: &str, text: &str| read(name, text.as_bytes()).unwrap_err();
        assert!(
            error("a.jsonl", "{\"text\": \"a\"}\n{\"text\": 3}").ends_with("line 2: text is not a string")
        );
        assert!(
            error("a.jsonl", "{\"title\": \"a\", \"id\": 1}")
                .contains("no column \"text\"; it has title, id")
        );
        assert_eq!(
            read("a.jsonl", b"{\"messages\": [1]}\n{\"messages\": [2, 3]}").as_deref(),
            Ok("chats: 1;2;")
        );
        assert!(error("a.jsonl", "{\"messages\": []}").ends_with("line 1: no assistant message"));
        // An empty one first, marks of a page that it was copied from, and a list as programs write it.
        assert_eq!(read("a.jsonl", b"{\"text\": null}\n{\"text\": \"b\"}").as_deref(), Ok("b"));
        assert_eq!(
            read("a.jsonl", b"```json\n{\"text\": \"a\"}\n{\"text\": \"b\"}\n```\n").as_deref(),
            Ok("a|b")
        );
        for list in [
            "[{\"text\": \"a\"}, {\"text\": \"b\"}]",
            "[\n  {\n    \"text\": \"a\"\n  },\n  { \"text\": \"b\" }\n]\n",
        ] {
            assert_eq!(read("a.json", list.as_bytes()).as_deref(), Ok("a|b"), "{list}");
        }
        assert!(
            error("a.json", "[{\"text\": \"a\"}, {\"text\": 1}]").ends_with("object 2: text is not a string")
        );
        assert!(error("a.json", "[{\"text\": \"a\"}, {\"text\"").contains("object 2: not a JSON object"));
        assert_eq!(read("a.txt", b"[a] said\n{\"text\": 1}").as_deref(), Ok("[a] said\n{\"text\": 1}"));
        assert_eq!(read("a.txt", b"{ is a brace").as_deref(), Ok("{ is a brace"));
    }

    #[test]
    fn a_folder_is_one_text_and_other_file_types_are_named() {
        let (folder, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(folder.path().join("b")).unwrap();
        for (name, text) in [("c.txt", "three"), ("a.txt", "one"), ("b/1.txt", "two"), (".hidden", "no")] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let plain =
            plain(folder.path(), &[], Default::default(), &FORMS, into.path(), &mut Contents::default())
                .unwrap();
        assert_eq!(std::fs::read_to_string(plain).unwrap(), "one|two|three");
        for (bytes, what) in [
            (&b"%PDF-1.7"[..], "a PDF"),
            (b"PK\x03\x04....", "a ZIP"),
            (b"\x7fELF\0\0\0\x01", "not a text file"),
            (b"", "empty"),
        ] {
            assert!(read("a.txt", bytes).unwrap_err().contains(what), "{what}");
        }
    }
}
