//! The unfinished uploads of a store in a directory. `object_store` writes each object to
//! `<key>#<number>` first, and hides these files from listings. A kill leaves them behind.

use std::io::{self, ErrorKind};
use std::path::{Path as FilePath, PathBuf};

use object_store::path::Path;

use super::transport::failure;
use super::{OpenUpload, RemoteStore};

impl RemoteStore {
    /// As [`Self::open_uploads`]; none and no request for a bucket, where a single PUT leaves nothing.
    pub async fn staged_files(&self, prefix: &Path) -> object_store::Result<Vec<OpenUpload>> {
        let Some(root) = self.directory.clone() else {
            return Ok(Vec::new());
        };
        let prefix = prefix.to_string();
        in_directory(move || find(&root, &prefix)).await
    }

    /// Removes the staged files of one key, or below it.
    pub async fn remove_staged_files(&self, prefix: &Path) -> object_store::Result<()> {
        for upload in self.staged_files(prefix).await? {
            self.remove_staged_file(&upload).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_staged_file(&self, upload: &OpenUpload) -> object_store::Result<()> {
        let Some(root) = &self.directory else {
            return Ok(());
        };
        let path = root.join(format!("{}#{}", upload.key, upload.id));
        in_directory(move || unless_missing(std::fs::remove_file(path)).map(drop)).await
    }
}

async fn in_directory<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> object_store::Result<T> {
    let result = tokio::task::spawn_blocking(work).await?;
    result.map_err(|error| failure(format!("staged files: {error}")))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn find(root: &FilePath, prefix: &str) -> io::Result<Vec<OpenUpload>> {
    let start = root.join(prefix);
    let mut folders: Vec<PathBuf> = start
        .ancestors()
        .take(2)
        .find(|path| path.is_dir())
        .map(Into::into)
        .into_iter()
        .collect();
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in unless_missing(std::fs::read_dir(folder))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            let path = entry.path();
            let name = path.strip_prefix(root).ok().and_then(FilePath::to_str);
            let Some(name) = name.filter(|name| name.starts_with(prefix)) else {
                continue;
            };
            if entry.file_type()?.is_dir() {
                folders.push(path.clone());
            } else if let Some((key, id)) = name.split_once('#')
                && id.parse::<u64>().is_ok()
                && let Ok(key) = Path::parse(key)
            {
                found.push(OpenUpload {
                    key,
                    id: id.to_owned(),
                    initiated: entry.metadata().and_then(|file| file.modified()).ok(),
                });
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;

    use super::*;
    use crate::store::tests::config;

    #[tokio::test]
    async fn an_interrupted_upload_is_listed_and_aborted_and_no_object_is() {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("file://{}", directory.path().display());
        let store = RemoteStore::connect(&config(&url)).await.unwrap();
        for key in ["a/b/one", "a/b/two"].map(Path::from) {
            store.uploads.put(&key, "whole".into()).await.unwrap();
            std::mem::forget(store.uploads.put_multipart(&key).await.unwrap());
        }
        let count = async |prefix: &str| store.open_uploads(&prefix.into()).await.unwrap().len();
        assert_eq!(
            [
                count("").await,
                count("a").await,
                count("a/b/one").await,
                count("c/d").await
            ],
            [2, 2, 1, 0]
        );
        store.remove_staged_files(&"a/b/one".into()).await.unwrap();
        assert_eq!(store.abort_uploads(&"a".into()).await.unwrap(), 1);
        assert_eq!(
            std::fs::read_dir(directory.path().join("a/b"))
                .unwrap()
                .count(),
            2
        );
    }
}
