//! `concord scan`: keys in order, page by page.

use concord_kv::Error;
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::read::Scan;

use crate::args::ScanArgs;
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
use crate::output::records::Listing;
use crate::session::Session;

/// `concord scan`
pub(crate) async fn scan(Session { db, out, .. }: &mut Session, args: &ScanArgs) -> Result<(), CliError> {
    let start = args.start.as_deref();
    let prefix = args.prefix.as_deref().or(args.positional.as_deref());
    let plan = args.read.plan(db)?;
    let scan = db
        .scan()
        .plan(plan)
        .limit(options::limit(args.limit, SCAN_PAGE_DEFAULT)?)
        .given(prefix, Scan::prefix)
        .given(start, Scan::from)
        .given(args.end.as_ref(), |scan, end| {
            scan.between(start.unwrap_or_default(), end)
        })
        .flag(args.reverse, Scan::descending)
        .flag(args.keys_only, Scan::keys_only);
    let mut listing = Listing::new(args.keys_only, args.null);
    let is_whole = options::is_whole(args.all, args.limit, args.cursor.as_deref());
    options::pages(out, args.cursor.clone(), is_whole, async |out, cursor| {
        let scan = scan.clone().given(args.read.at(cursor)?, Scan::revision);
        let cursor = cursor.map(str::parse).transpose().map_err(Error::from)?;
        let page = scan.given(cursor, Scan::cursor).await?;
        if page.records.is_empty() {
            options::note_star(prefix);
        }
        let next = page.cursor.map(|cursor| cursor.to_string());
        listing.page(out, &page.records, next, page.revision, page.now)
    })
    .await?;
    options::note_staleness(db, plan).await;
    Ok(())
}
