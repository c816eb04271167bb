//! The applications in `granary status`.

use granary_api::apps::{App, AppList};

use crate::grant::missing_lines;
use crate::output::counted;
use crate::{Failure, escape, units};

/// Each application with what it lacks. The rest of the status matters most when the list has failed.
pub(super) fn lines(listed: Result<AppList, Failure>) -> Vec<String> {
    let AppList { url, apps } = match listed {
        Ok(list) => list,
        Err(failure) => return vec![format!("cannot list the applications: {failure}")],
    };
    let at = url.map_or("not served by this host, which lacks --app-listen".to_owned(), |url| {
        format!("at {url}")
    });
    let of_app = |app: &App| {
        let (files, bytes) = (
            counted(app.files.len() as u64, "file"),
            app.files.iter().map(|it| it.bytes).sum(),
        );
        let first = format!(
            "app     {} revision {}, {files} ({}), {at}",
            app.name,
            app.revision,
            units::size(bytes)
        );
        [vec![escape::line(&first)], missing_lines(&app.name, &app.missing)].concat()
    };
    apps.iter().flat_map(of_app).collect()
}
