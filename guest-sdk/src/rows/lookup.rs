//! Builds a lookup, and runs it for one page or for all.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Count, Found, Page, unwritable};
use crate::call::Failure;
use crate::host_functions::wit::rows::{Lookup as Request, Order};
use crate::{CallError, Context, finite, host_functions};

/// The most rows that the host returns in a page.
const MAX_PAGE_ROWS: usize = 1000;

/// A search in one index, for rows of type `R`. [`Context::find`] starts one.
///
/// | Purpose | Methods |
/// |---|---|
/// | The first fields | [`equals`](Self::equals), once for each |
/// | The next field | [`prefix`](Self::prefix), or [`gt`](Self::gt), [`gte`](Self::gte), [`lt`](Self::lt), [`lte`](Self::lte) |
/// | Options | [`descending`](Self::descending), [`limit`](Self::limit), [`cursor`](Self::cursor), [`partial`](Self::partial) |
/// | Running it | [`first`](Self::first), [`all`](Self::all), [`rows`](Self::rows), [`page`](Self::page), [`count`](Self::count) |
///
/// ```
#[doc = include_str!("example.txt")]
/// let good = ctx.find::<Player>().by_team().equals("red").gte(8).all()?;
/// assert_eq!(good[0].row.name, "bob");
/// # Ok::<(), CallError>(())
/// ```
///
/// Rows are in the order of the index's fields, and then of their grains' keys. In an index over a list, a grain
/// appears once, at its first element that matches.
///
/// During an upgrade, some rows were written by the earlier revision. Make a new field an `Option` or give it a
/// `#[serde(default)]`, or those rows fail the lookup with `bad_reply`.
#[derive(Debug)]
#[must_use = "a lookup does nothing until you call `first`, `all`, `rows`, `page` or `count`"]
pub struct Lookup<'c, R> {
    ctx: &'c Context,
    grain_type: String,
    request: Request,
    /// Why the lookup cannot be sent.
    mistake: Option<String>,
    row: PhantomData<fn() -> R>,
}

/// The iterator of [`Lookup::rows`], which has an example. It ends after an error.
#[derive(Debug)]
#[must_use = "a lookup's rows are not read until you iterate"]
pub struct Rows<'c, R> {
    /// The lookup of the next page, if there is one.
    next: Option<Lookup<'c, R>>,
    page: std::vec::IntoIter<Found<R>>,
    /// How many rows the limit allows in further pages.
    left: Option<usize>,
}

impl<'c, R> Lookup<'c, R> {
    pub(super) fn new(ctx: &'c Context, grain_type: &str, index: &str) -> Self {
        Self {
            ctx,
            grain_type: grain_type.to_owned(),
            request: Request {
                index: index.to_owned(),
                equals: Vec::new(),
                prefix: None,
                gt: None,
                gte: None,
                lt: None,
                lte: None,
                order: Order::Asc,
                limit: None,
                cursor: None,
                partial: false,
            },
            mistake: None,
            row: PhantomData,
        }
    }

    /// Requires the next field of the index to equal `value`. For a list, one of its elements must.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let nines = ctx.find::<Player>().by_team().equals("red").equals(9).all()?;
    /// assert_eq!(nines.len(), 1);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn equals(mut self, value: impl Serialize) -> Self {
        let Request {
            prefix,
            gt,
            gte,
            lt,
            lte,
            ..
        } = &self.request;
        // The value would take the field that the range was meant for.
        if prefix.is_some() || [gt, gte, lt, lte].iter().any(|bound| bound.is_some()) {
            self.mistake = Some("a lookup's `equals` must come before its prefix or bounds".to_owned());
        }
        let value = self.encode(&value);
        self.request.equals.extend(value);
        self
    }

    /// Requires the next field, a text, to start with `prefix`. It cannot be combined with bounds.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let found = ctx.find::<Player>().by_name().prefix("an").all()?;
    /// assert_eq!(found[0].row.name, "ann");
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.request.prefix = self.encode(&prefix.into());
        self
    }

    /// Requires the next field to be greater than `value`. A field that is `None` never is, and a `value` of `None`
    /// sets no bound.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_team().equals("red").gt(7).all()?.len(), 1);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn gt(mut self, value: impl Serialize) -> Self {
        self.request.gt = self.encode(&value);
        self
    }

    /// Requires the next field to be at least `value`. A field that is `None` never is.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_team().equals("red").gte(7).all()?.len(), 2);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn gte(mut self, value: impl Serialize) -> Self {
        self.request.gte = self.encode(&value);
        self
    }

    /// Requires the next field to be less than `value`. A field that is `None` never is.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_team().equals("red").lt(9).all()?.len(), 1);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn lt(mut self, value: impl Serialize) -> Self {
        self.request.lt = self.encode(&value);
        self
    }

    /// Requires the next field to be at most `value`. A field that is `None` never is.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_team().equals("red").gte(7).lte(9).all()?.len(), 2);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn lte(mut self, value: impl Serialize) -> Self {
        self.request.lte = self.encode(&value);
        self
    }

    /// Reverses the order.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let best = ctx.find::<Player>().by_team().equals("red").descending().first()?;
    /// assert_eq!(best.unwrap().row.score, 9);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn descending(mut self) -> Self {
        self.request.order = Order::Desc;
        self
    }

    /// Returns at most this many rows. For a [`page`](Self::page), the limit is from 1 to 1,000, and 100 by default.
    /// For a [`count`](Self::count), it is at most 10,000, which is also the default.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_name().limit(1).all()?.len(), 1);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn limit(mut self, rows: usize) -> Self {
        self.request.limit = Some(rows as u64);
        self
    }

    /// Continues after the page that returned `cursor`, or starts at the beginning for `None`. Apart from its limit,
    /// the lookup must be the same. [`page`](Self::page) has an example.
    pub fn cursor(mut self, cursor: impl Into<Option<String>>) -> Self {
        self.request.cursor = cursor.into();
        self
    }

    /// Returns the rows that are available instead of failing with `incomplete`. Only a [`page`](Self::page) or a
    /// [`count`](Self::count) tells whether any may be missing.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let page = ctx.find::<Player>().by_name().partial().page()?;
    /// for missing in &page.missing {
    ///     log::warn!("some players may be missing: {}", missing.detail);
    /// }
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn partial(mut self) -> Self {
        self.request.partial = true;
        self
    }

    /// Decodes the rows as another type, such as one with only the fields that an end user sees in a test.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// use granary_sdk::serde_json::Value;
    ///
    /// let rows = ctx.find::<Player>().by_name().decode::<Value>().all()?;
    /// assert_eq!(rows[0].row["name"], "ann");
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn decode<T>(self) -> Lookup<'c, T> {
        Lookup {
            ctx: self.ctx,
            grain_type: self.grain_type,
            request: self.request,
            mistake: self.mistake,
            row: PhantomData,
        }
    }

    /// Counts the grains that match, up to the [`limit`](Self::limit), without reading their rows.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let red = ctx.find::<Player>().by_team().equals("red");
    /// assert_eq!(red.count()?.count, 2);
    /// let capped = red.limit(1).count()?;
    /// assert_eq!((capped.count, capped.more), (1, true));
    /// # Ok::<(), CallError>(())
    /// ```
    ///
    /// # Errors
    /// As for [`page`](Self::page). A count takes no cursor.
    pub fn count(&self) -> Result<Count, CallError> {
        self.run(|| {
            let tally = host_functions::count(self.ctx, &self.grain_type, &self.request);
            tally.map(Count::decode).map_err(Failure::read)
        })
    }

    fn run<T>(&self, ask: impl FnOnce() -> Result<T, CallError>) -> Result<T, CallError> {
        let result = match &self.mistake {
            Some(mistake) => Err(CallError::bad_arguments(mistake.clone())),
            None => {
                self.ctx.begin_call();
                ask()
            }
        };
        // A lookup changes nothing, so its success must not make an earlier failure look handled.
        self.ctx.note_call(result)
    }

    /// Refuses NaN, because it would become `null` and so lift a bound.
    fn encode(&mut self, value: &impl Serialize) -> Option<String> {
        let json = finite::check(value).and_then(|()| serde_json::to_string(value));
        json.map_err(|error| self.mistake = Some(unwritable(&error))).ok()
    }
}

impl<'c, R: DeserializeOwned> Lookup<'c, R> {
    /// Returns the only row, such as that of the grain which has a unique value.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let ann = ctx.find::<Player>().by_name().equals("ann").one()?.unwrap();
    /// assert_eq!((ann.key.as_str(), ann.row.score), ("1", 7));
    /// assert!(ctx.find::<Player>().by_team().equals("red").one().is_err_and(|it| it.is_duplicate()));
    /// # Ok::<(), CallError>(())
    /// ```
    ///
    /// # Errors
    /// `duplicate` if several grains match, as they may in an index that has only just become unique. Otherwise as for
    /// [`page`](Self::page).
    pub fn one(self) -> Result<Option<Found<R>>, CallError> {
        let (ctx, mut only) = (self.ctx, None::<Found<R>>);
        // A grain is repeated for each element of a list that matches.
        for found in self.rows() {
            let found = found?;
            if only.as_ref().is_some_and(|only| only.key != found.key) {
                let (code, message) = ("duplicate".to_owned(), "several grains match this lookup".to_owned());
                return ctx.note_call(Err(CallError::Failed { code, message }));
            }
            only = Some(found);
        }
        Ok(only)
    }

    /// Returns the first row in the lookup's order. For a unique value, use [`one`](Self::one).
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert!(ctx.find::<Player>().by_team().equals("red").first()?.is_some());
    /// # Ok::<(), CallError>(())
    /// ```
    ///
    /// # Errors
    /// As for [`page`](Self::page).
    pub fn first(self) -> Result<Option<Found<R>>, CallError> {
        self.limit(1).rows().next().transpose()
    }

    /// Returns the rows of all pages, up to the [`limit`](Self::limit). They must fit into the grain's memory.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// assert_eq!(ctx.find::<Player>().by_team().equals("red").all()?.len(), 2);
    /// # Ok::<(), CallError>(())
    /// ```
    ///
    /// # Errors
    /// As for [`page`](Self::page).
    pub fn all(self) -> Result<Vec<Found<R>>, CallError> {
        self.rows().collect()
    }

    /// Iterates over the rows of all pages, up to the [`limit`](Self::limit), and reads each page when it is needed. A
    /// row whose indexed values change meanwhile may be missed or repeated.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// let mut total = 0;
    /// for found in ctx.find::<Player>().by_team().equals("red").rows() {
    ///     total += found?.row.score;
    /// }
    /// assert_eq!(total, 16);
    /// # Ok::<(), CallError>(())
    /// ```
    pub fn rows(self) -> Rows<'c, R> {
        Rows {
            left: self.request.limit.map(|rows| rows as usize),
            next: Some(self),
            page: Vec::new().into_iter(),
        }
    }

    /// Returns one page. A method can return it to its caller, who passes the cursor back.
    ///
    /// ```
    #[doc = include_str!("example.txt")]
    /// use granary_sdk::rows::Page;
    ///
    /// fn players(ctx: &Context, cursor: Option<String>) -> Result<Page<Player>, CallError> {
    ///     ctx.find::<Player>().by_name().limit(1).cursor(cursor).page()
    /// }
    ///
    /// let first = players(ctx, None)?;
    /// assert_eq!(players(ctx, first.cursor)?.rows[0].row.name, "bob");
    /// # Ok::<(), CallError>(())
    /// ```
    ///
    /// # Errors
    /// `incomplete` if rows may be missing, which is worth a retry. `bad_arguments` if a value does not fit its field,
    /// `bad_cursor`, `unknown_index`, `bad_reply` if a row is no `R`, or any other failure of a call.
    pub fn page(&self) -> Result<Page<R>, CallError> {
        self.run(|| {
            let page = host_functions::find(self.ctx, &self.grain_type, &self.request);
            page.map_err(Failure::read)
                .and_then(|page| Page::decode(page, "grain").map_err(CallError::bad_reply))
        })
    }
}

impl<R> Clone for Lookup<'_, R> {
    fn clone(&self) -> Self {
        Self {
            grain_type: self.grain_type.clone(),
            request: self.request.clone(),
            mistake: self.mistake.clone(),
            ..*self
        }
    }
}

impl<R: DeserializeOwned> Iterator for Rows<'_, R> {
    type Item = Result<Found<R>, CallError>;

    fn next(&mut self) -> Option<Self::Item> {
        // An empty page is not the end if it has a cursor.
        while self.page.len() == 0 {
            let mut lookup = self.next.take().filter(|_| self.left != Some(0))?;
            lookup.request.limit = self.left.map(|left| left.min(MAX_PAGE_ROWS) as u64);
            let page = match lookup.page() {
                Ok(page) => page,
                Err(error) => return Some(Err(error)),
            };
            self.left = self.left.map(|left| left.saturating_sub(page.rows.len()));
            self.next = page.cursor.map(|cursor| lookup.cursor(cursor));
            self.page = page.rows.into_iter();
        }
        self.page.next().map(Ok)
    }
}
