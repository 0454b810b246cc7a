//! The files of `web/`, compiled into the binary as they are.

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};

macro_rules! assets {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../../../../web/", $path)))),*]
    };
}

const ASSETS: &[(&str, &str)] = assets![
    "console.css",
    "icon.svg",
    "main.js",
    "lib/actions.js",
    "lib/api.js",
    "lib/bytes.js",
    "lib/charts.js",
    "lib/dialog.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/fields.js",
    "lib/format.js",
    "lib/live.js",
    "lib/route.js",
    "lib/widgets.js",
    "views/access.js",
    "views/acls.js",
    "views/balancing.js",
    "views/cluster.js",
    "views/cost.js",
    "views/export.js",
    "views/groups.js",
    "views/links.js",
    "views/login.js",
    "views/partitions.js",
    "views/produce.js",
    "views/quotas.js",
    "views/record.js",
    "views/records.js",
    "views/resend.js",
    "views/reset.js",
    "views/resize.js",
    "views/restore.js",
    "views/schemas.js",
    "views/search-form.js",
    "views/security.js",
    "views/settings.js",
    "views/topic.js",
    "views/topics.js",
    "views/traffic.js",
    "views/users.js",
];

/// Every address is relative, so a proxy may serve the console under any path. The page names all
/// modules, so that the browser loads them at once instead of import by import.
fn page(assets: &str) -> Html<String> {
    let modules = ASSETS.iter().filter(|(path, _)| path.ends_with(".js"));
    let links: String = modules
        .map(|(path, _)| format!("<link rel=\"modulepreload\" href=\"assets/{path}\">\n"))
        .collect();
    let page = include_str!("../../../../web/index.html").replace("<!-- modules -->", &links);
    Html(page.replace("\"assets/", &format!("\"{assets}/")))
}

/// The web console.
pub(super) async fn index() -> Html<String> {
    page("console/assets")
}

/// The web console, for a proxy that serves it under another path.
pub(super) async fn directory_index() -> Html<String> {
    page("assets")
}

/// The console's scripts and styles.
pub(super) async fn asset(Path(path): Path<String>, request: HeaderMap) -> Response {
    let Some((_, text)) = ASSETS.iter().find(|(known, _)| *known == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let content_type = match path.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let tag = format!("\"{:x}-{:x}\"", text.len(), crc32c::crc32c(text.as_bytes()));
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, &tag),
    ];
    if request
        .get(header::IF_NONE_MATCH)
        .is_some_and(|known| *known == *tag)
    {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, *text).into_response()
    }
}
