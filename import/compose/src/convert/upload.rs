//! `-upload`: the files of a bind mount travel in the job, as templates.

use std::io::ErrorKind;
use std::path::Path;

use orch_import::{literal, quoted, verbatim};
use orch_model::job::Template;

use super::{Draft, Translator};

/// Of one mount. Each is a template of its task.
const MAX_FILES: usize = 200;

impl Translator<'_> {
    /// Gives the task the file or directory `source`, and returns its path in the task's directory.
    pub(super) fn upload(&mut self, draft: &mut Draft<'_>, source: &Path) -> Result<String, String> {
        let listed = self.files.list(source, &self.project.directory, MAX_FILES + 1);
        let files = listed.map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                format!("cannot upload it: {error}. Data needs a named volume, or an absolute path outside the project")
            }
            _ => format!("cannot upload it: {error}"),
        })?;
        if files.is_empty() {
            return Err("it has no files to upload: data needs a named volume".to_owned());
        } else if files.len() > MAX_FILES {
            return Err(format!("it has more than {MAX_FILES} files to upload: build them into the image"));
        }
        let root = format!("local/upload-{}", draft.task.templates.len());
        for file in files {
            let below =
                file.path.strip_prefix(source).ok().and_then(Path::to_str).ok_or("a file's name is no UTF-8")?;
            let bytes = self.read_embedded(&file.path)?;
            let text = String::from_utf8(bytes).map_err(|_| {
                format!("{} is no text in UTF-8: build it into the image", quoted(&file.path.to_string_lossy()))
            })?;
            draft.task.templates.push(Template {
                dest_path: if below.is_empty() { root.clone() } else { format!("{root}/{}", literal(below)) },
                perms: if file.mode & 0o100 != 0 { "0555" } else { "0444" }.to_owned(),
                ..verbatim(text)
            });
        }
        Ok(root)
    }
}
