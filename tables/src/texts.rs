//! Converts text datasets to plain UTF-8. They may be compressed, in other encodings, a column of JSON or Parquet,
//! chats, or a folder of files.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::columnar::Columnar;
use crate::content::{Text, starts_of};
use crate::error::TableError;
use crate::objects::{Objects, Wrong};

/// The names of a text column, likeliest first.
const NAMES: [&str; 4] = ["text", "content", "document", "body"];
/// The names of a conversation's list of messages.
const CHATS: [&str; 2] = ["messages", "conversations"];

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
/// in `folder`. All files of a folder become one.
///
/// # Errors
/// Fails if a file holds no text. The error names its type and a remedy.
pub fn plain(path: &Path, forms: &Forms<'_>, folder: &Path) -> Result<PathBuf, TableError> {
    let files = if path.is_dir() { files_of(path)? } else { vec![path.to_owned()] };
    let mut sources = files.iter().map(|file| Source::of(file)).collect::<Result<Vec<_>, _>>()?;
    if let ([Source::Plain], false) = (&sources[..], path.is_dir()) {
        return Ok(path.to_owned());
    }
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = name.split('.').next().filter(|name| !name.is_empty()).unwrap_or("texts").to_owned();
    let mut names =
        (1..).map(|number| if number == 1 { format!("{name}.txt") } else { format!("{name}-{number}.txt") });
    let into = names.by_ref().map(|name| folder.join(name)).find(|path| !path.exists()).unwrap_or_default();
    let failed = |error| TableError::io(&into, error);
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut out = Texts { out: BufWriter::new(File::create(&into).map_err(failed)?), forms, any: false };
    let is_chat = |source: &Source| matches!(source, Source::Chats(_));
    if sources.iter().any(is_chat) {
        if !sources.iter().all(is_chat) {
            return Err(TableError::file(
                path,
                "it mixes chats with other text: put them in two separate folders",
            ));
        }
        out.out.write_all(forms.chats.as_bytes()).map_err(failed)?;
    }
    for (file, source) in files.iter().zip(&mut sources) {
        source.write(file, &mut out)?;
    }
    match out.any {
        true => {
            // The file may be renamed into a session, and must not turn out empty after a power cut.
            out.out.flush().and_then(|()| out.out.get_ref().sync_all()).map_err(failed)?;
            Ok(into.clone())
        }
        false => Err(TableError::file(path, "it contains no text")),
    }
}

/// The files that are not hidden, sorted by name.
fn files_of(folder: &Path) -> Result<Vec<PathBuf>, TableError> {
    let failed = |error| TableError::io(folder, error);
    let (mut files, mut left) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = left.pop() {
        for entry in std::fs::read_dir(&folder).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            match path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
                true => {}
                false if path.is_dir() => left.push(path),
                false => files.push(path),
            }
        }
    }
    files.sort();
    if files.is_empty() { Err(TableError::file(folder, "the folder contains no files")) } else { Ok(files) }
}

/// Writes the output, document by document.
struct Texts<'b, W> {
    out: W,
    forms: &'b Forms<'b>,
    any: bool,
}

impl<W: Write> Texts<'_, W> {
    fn begin(&mut self) -> std::io::Result<()> {
        if std::mem::replace(&mut self.any, true) {
            self.out.write_all(self.forms.between.as_bytes())
        } else {
            Ok(())
        }
    }

    fn add(&mut self, text: &str) -> std::io::Result<()> {
        if text.trim().is_empty() {
            return Ok(());
        }
        self.begin()?;
        self.out.write_all(text.as_bytes())
    }
}

/// How a file holds texts.
enum Source {
    /// Plain text that needs no conversion.
    Plain,
    Text(Text),
    Objects(Objects),
    /// JSON objects that are conversations.
    Chats(Objects),
    Columnar(Columnar),
}

impl Source {
    fn of(path: &Path) -> Result<Source, TableError> {
        let start = starts_of(path)?;
        let no = |reason: &str| Err(TableError::file(path, reason));
        match &start[..] {
            [] => return no("the file is empty"),
            [b'P', b'A', b'R', b'1', ..] => return Columnar::open(path).map(Source::Columnar),
            [b'P', b'K', 3, 4, ..] => {
                return no(
                    "this is a ZIP archive, a Word document or a workbook: unpack it, or save its text as .txt",
                );
            }
            [0xd0, 0xcf, 0x11, 0xe0, ..] => return no("this is an Office document: save its text as .txt"),
            [b'%', b'P', b'D', b'F', ..] => return no("this is a PDF: save its text as .txt"),
            [b'B', b'Z', b'h', ..] | [0xfd, b'7', b'z', ..] | [b'7', b'z', ..] => {
                return no("unsupported compression: decompress the file first, or use gzip or zstd");
            }
            _ => {}
        }
        let text = Text::of_texts(path)?;
        match Objects::of(&text, path)? {
            Some(objects) if is_chat(&objects.first) => Ok(Source::Chats(objects)),
            Some(objects) => Ok(Source::Objects(objects)),
            None if text.is_clean(&start) => Ok(Source::Plain),
            None => Ok(Source::Text(text)),
        }
    }

    fn write(&mut self, path: &Path, out: &mut Texts<'_, impl Write>) -> Result<(), TableError> {
        let failed = |error| TableError::io(path, error);
        match self {
            Source::Plain => {
                out.begin().map_err(failed)?;
                std::io::copy(&mut File::open(path).map_err(failed)?, &mut out.out).map_err(failed)?;
            }
            Source::Text(text) => {
                out.begin().map_err(failed)?;
                std::io::copy(&mut text.decoded(path)?, &mut out.out).map_err(failed)?;
            }
            Source::Chats(objects) => {
                objects.for_each(path, &mut |object| {
                    let chat = (out.forms.chat)(object).map_err(Wrong::Content)?;
                    out.any = true;
                    out.out.write_all(chat.as_bytes()).map_err(Wrong::Disk)
                })?;
            }
            Source::Objects(objects) => {
                let mut column = None;
                objects.for_each(path, &mut |object| {
                    let column = match &column {
                        Some(column) => column,
                        None => column.insert(column_of(object).map_err(Wrong::Content)?),
                    };
                    match object.get(column) {
                        Some(Value::String(text)) => out.add(text).map_err(Wrong::Disk),
                        Some(Value::Null) | None => Ok(()),
                        Some(_) => Err(Wrong::Content(format!("{column} is not a string"))),
                    }
                })?;
            }
            Source::Columnar(columnar) => {
                let names = columnar.names();
                let found = NAMES.iter().find_map(|name| names.iter().position(|known| known == name));
                let none = || match names.iter().any(|name| CHATS.contains(&name.as_str())) {
                    true => {
                        TableError::file(path, "chats in Parquet are not supported: save them as JSON Lines")
                    }
                    false => TableError::file(path, no_column(names.iter())),
                };
                columnar.texts(found.ok_or_else(none)?, &mut |text| out.add(text).map_err(failed))?;
            }
        }
        Ok(())
    }
}

/// Whether it has a list of messages, and no text.
fn is_chat(object: &Map<String, Value>) -> bool {
    column_of(object).is_err() && CHATS.iter().any(|name| object.get(*name).is_some_and(Value::is_array))
}

/// The name of the text column, judging by this object.
fn column_of(object: &Map<String, Value>) -> Result<String, String> {
    let is_text = |name: &&str| object.get(*name).is_some_and(Value::is_string);
    // The first may be empty.
    let is_empty = |name: &&str| object.get(*name).is_some_and(Value::is_null);
    match NAMES.iter().copied().find(is_text).or(NAMES.iter().copied().find(is_empty)) {
        Some(name) => Ok(name.to_owned()),
        None => Err(no_column(object.keys())),
    }
}

fn no_column<'n>(names: impl Iterator<Item = &'n String>) -> String {
    let names: Vec<&str> = names.map(String::as_str).collect();
    format!("it has no column \"text\"; it has {}", names.join(", "))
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
        let plain = plain(&path, &FORMS, into.path()).map_err(|error| error.to_string())?;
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
            ("play.txt", WINDOWS_1252.encode(PLAY).0.into_owned()),
            ("play.txt", [b"\xff\xfe", &wide[..]].concat()),
            ("play.txt.gz", gzip),
            ("play.txt.zst", zstd::encode_all(PLAY.as_bytes(), 1).unwrap()),
        ];
        for (name, bytes) in forms {
            assert_eq!(read(name, &bytes).as_deref(), Ok(PLAY), "{name} {:?}", &bytes[..8]);
        }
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
                .contains("no column \"text\"; it has id, title")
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
        let plain = plain(folder.path(), &FORMS, into.path()).unwrap();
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
