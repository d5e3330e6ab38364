//! The playground's static files. They are either embedded at build time (`SKYLARK_WWW`, see `build.rs`) or read from a
//! directory (`--www`), which may be populated after the server has started.
//!
//! Invariant (SEC-1): a request path is only compared with the names of existing files. It is never used as a file
//! system path.

use std::borrow::Cow;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use crate::server::http::mime;

/// One static file of the playground.
#[derive(Clone, Debug)]
pub struct Asset {
    /// The URL path, with a leading `/`.
    pub path: Cow<'static, str>,
    pub content_type: &'static str,
    /// The `ETag` header value, including its quotes.
    pub etag: Cow<'static, str>,
    /// Whether the file name contains a content hash, so that browsers may cache the file indefinitely.
    pub hashed: bool,
    pub bytes: Cow<'static, [u8]>,
}

/// The text that is served at `/`, and logged at startup, if the binary has no embedded playground.
pub const NO_PLAYGROUND: &str = "Skylark is running, but this binary was built without the playground. To get the \
    playground, run `cargo xtask install` in a clone of the repository, or use a release archive.";

/// The page that is served while the `--www` directory has no `index.html`. The page reloads itself every two seconds.
const PLACEHOLDER: &str = "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta http-equiv=\"refresh\" content=\"2\">\n\
    <meta name=\"viewport\" content=\"width=device-width\">\n<meta name=\"color-scheme\" content=\"light dark\">\n<title>Skylark</title>\n\
    <h1>Skylark is running.</h1>\n<p>The playground is still being built. It will open here when it is ready.</p>\n\
    <p lang=\"zh\">操作台仍在构建，完成后会自动在此打开。</p>\n</html>\n";

include!(concat!(env!("OUT_DIR"), "/www.rs"));

/// The source of the playground's files.
#[derive(Clone, Debug, Default)]
pub enum Assets {
    /// The files embedded in the binary, if any.
    #[default]
    Embedded,
    /// The files in a directory, read on each request.
    Dir(PathBuf),
}

impl Assets {
    /// Logs how to get the playground, if there is none to serve.
    pub fn warn_if_missing(&self) {
        if matches!(self, Self::Embedded) && FILES.is_empty() {
            tracing::warn!("{NO_PLAYGROUND}");
        }
    }

    /// Returns the asset for the URL path `path`.
    pub fn find(&self, path: &str) -> Option<Cow<'static, Asset>> {
        match self {
            Self::Embedded => FILES.iter().find(|file| file.path == path).map(Cow::Borrowed),
            Self::Dir(dir) => {
                let found = find_in_dir(dir, "", path).and_then(|(name, location)| read(name, &location));
                found.or_else(|| (path == "/index.html").then(placeholder)).map(Cow::Owned)
            }
        }
    }
}

/// Searches `dir` recursively for the file whose URL path is `target`. Returns its URL path and its file system path.
fn find_in_dir(dir: &Path, prefix: &str, target: &str) -> Option<(String, PathBuf)> {
    fs::read_dir(dir).ok()?.flatten().find_map(|entry| {
        let name = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        if name == target {
            return Some((name, entry.path()));
        }
        let inside = target.strip_prefix(&name).is_some_and(|rest| rest.starts_with('/'));
        if inside { find_in_dir(&entry.path(), &name, target) } else { None }
    })
}

fn read(path: String, location: &Path) -> Option<Asset> {
    let bytes = fs::read(location).ok()?;
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    let etag = format!("\"{:016x}\"", hasher.finish()).into();
    // The playground build may still be writing this file, so browsers must not cache it permanently. `hashed: false`
    // makes them revalidate it.
    Some(Asset { content_type: mime::content_type(&path), etag, hashed: false, bytes: bytes.into(), path: path.into() })
}

fn placeholder() -> Asset {
    let path = "/index.html";
    let content_type = mime::content_type("index.html");
    Asset {
        path: path.into(),
        content_type,
        etag: "\"not-yet\"".into(),
        hashed: false,
        bytes: PLACEHOLDER.as_bytes().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_served_once_it_contains_the_playground() {
        let dir = skylark_file_store::faulty::TempDir::new();
        let assets = Assets::Dir(dir.0.join("page"));
        assert!(assets.find("/index.html").is_some_and(|file| file.bytes == PLACEHOLDER.as_bytes()));
        assert!(assets.find("/assets/a.js").is_none());

        fs::create_dir_all(dir.0.join("page/assets")).expect("creates the directory");
        fs::write(dir.0.join("page/index.html"), "the page").expect("written");
        fs::write(dir.0.join("page/assets/a.js"), "1").expect("written");
        fs::write(dir.0.join("secret"), "s").expect("written");
        assert!(assets.find("/index.html").is_some_and(|file| &*file.bytes == b"the page" && !file.hashed));
        assert!(
            assets
                .find("/assets/a.js")
                .is_some_and(|file| file.content_type.starts_with("text/javascript") && !file.hashed)
        );
        for outside in ["/../secret", "/assets/../../secret", "/assets", "/assets/", "/", "//index.html", ""] {
            assert!(assets.find(outside).is_none(), "{outside}");
        }
    }
}
