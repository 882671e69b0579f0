//! How a client proves who it is: with a token, or with a password for which it gets tokens.
//!
//! A client logs in just before a request that needs it, at the endpoint of that request. A login therefore has the
//! failover of the request, and works after any pause.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use serde_json::json;
use tokio::time::Instant;

use super::error::TIMED_OUT;
use super::token_file::TokenFile;
use super::{Client, ClientError, Effect, Request, TIMEOUT_MAX, receive};
use crate::api::login::{LoginAnswer, PATH};

const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

#[derive(Clone)]
pub(super) enum Credentials {
    Token(Option<Token>),
    File(Arc<TokenFile>),
    Password(Arc<User>),
}

/// A token in the forms of both headers.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Token {
    bearer: HeaderValue,
    key: HeaderValue,
}

pub(super) struct User {
    request: Request,
    login: Mutex<Option<Login>>,
    /// One login at a time for each endpoint. With one lock for all, a silent endpoint would block the failover.
    turns: HashMap<String, tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Login {
    token: Token,
    renew_at: Instant,
    expires_at: Instant,
}

impl Credentials {
    pub(super) fn of_token(token: Option<&str>) -> Result<Self, ClientError> {
        token.map(Token::new).transpose().map(Self::Token)
    }

    pub(super) const fn is_password(&self) -> bool {
        matches!(self, Self::Password(_))
    }
}

impl Token {
    pub(super) fn new(token: &str) -> Result<Self, ClientError> {
        let hidden = |text: &str| {
            let mut value = HeaderValue::from_str(text).map_err(|_| ClientError::BadToken)?;
            // Hides the token when the request is printed.
            value.set_sensitive(true);
            Ok::<_, ClientError>(value)
        };
        Ok(Self {
            bearer: hidden(&format!("Bearer {token}"))?,
            key: hidden(token)?,
        })
    }
}

impl User {
    /// Returns the token of the last login, if the time that `until` selects has not come.
    fn token(&self, until: impl Fn(&Login) -> Instant) -> Option<Token> {
        let login = self.login.lock();
        let valid = login.as_ref().filter(|login| Instant::now() < until(login));
        valid.map(|login| login.token.clone())
    }
}

impl Client {
    /// Returns a client that logs in with a name and a password instead of sending a token. It logs in again after half
    /// the lifetime of a login.
    #[doc(hidden)]
    #[must_use]
    pub fn with_password(mut self, name: &str, password: &str) -> Self {
        let turn = |endpoint: &String| (endpoint.clone(), tokio::sync::Mutex::default());
        self.credentials = Credentials::Password(Arc::new(User {
            request: Request::fetch(PATH).json(&json!({ "name": name, "password": password })),
            login: Mutex::default(),
            turns: self.endpoints.iter().map(turn).collect(),
        }));
        self
    }

    /// Returns the headers that authenticate a request to an endpoint. `other` replaces the credentials of this client.
    /// `limit` is the time for a login.
    pub(super) async fn authenticate(
        &self,
        endpoint: &str,
        other: Option<&str>,
        limit: Duration,
    ) -> Result<HeaderMap, ClientError> {
        Ok(match (other, &self.credentials) {
            (Some(token), _) => self.headers(endpoint, Some(&Token::new(token)?)),
            (None, Credentials::Token(token)) => self.headers(endpoint, token.as_ref()),
            (None, Credentials::File(file)) => self.headers(endpoint, file.token().as_ref()),
            (None, Credentials::Password(user)) => {
                // Boxed, so that the future of every request stays small.
                let token = Box::pin(self.token_of(user, endpoint, limit)).await?;
                self.headers(endpoint, token.as_ref())
            }
        })
    }

    /// Returns the headers for a token. If a proxy needs `Authorization`, the token takes the other header.
    pub(super) fn headers(&self, endpoint: &str, token: Option<&Token>) -> HeaderMap {
        let proxy = self
            .proxies
            .get(endpoint)
            .map(|basic| (AUTHORIZATION, basic.clone()));
        let token = token.map(|token| match proxy {
            Some(_) => (API_KEY, token.key.clone()),
            None => (AUTHORIZATION, token.bearer.clone()),
        });
        proxy.into_iter().chain(token).collect()
    }

    /// Returns a valid token of the user. `None` if this endpoint needs none.
    async fn token_of(
        &self,
        user: &User,
        endpoint: &str,
        limit: Duration,
    ) -> Result<Option<Token>, ClientError> {
        if let Some(token) = user.token(|login| login.renew_at) {
            return Ok(Some(token));
        }
        let renewed = tokio::time::timeout(limit, async {
            let turn = user.turns.get(endpoint).ok_or_else(ClientError::no_endpoint)?;
            let _turn = turn.lock().await;
            match user.token(|login| login.renew_at) {
                Some(token) => Ok(Some(token)),
                None => self.log_in(user, endpoint).await,
            }
        });
        let late = |_| {
            Err(ClientError::lost(
                endpoint,
                format!("the login {TIMED_OUT}"),
                false,
            ))
        };
        let renewed = renewed.await.unwrap_or_else(late);
        // A node that cannot take a login now may still accept the last one.
        renewed.or_else(|error| user.token(|login| login.expires_at).map(Some).ok_or(error))
    }

    async fn log_in(&self, user: &User, endpoint: &str) -> Result<Option<Token>, ClientError> {
        self.look_up(endpoint).await?;
        let began = Instant::now();
        let request = user.request.build(&self.http, endpoint, None);
        let sent = request.headers(self.headers(endpoint, None)).send().await;
        let response = sent.map_err(|error| ClientError::transport(endpoint, &error, Effect::Reads))?;
        let answer = receive(endpoint, response, Effect::Reads, false).await?;
        let answer: LoginAnswer = answer.data()?;
        let token = answer.token.as_deref().map(Token::new).transpose()?;
        if let Some(token) = token.clone() {
            let ttl = Duration::from_millis(answer.ttl_ms).min(TIMEOUT_MAX);
            *user.login.lock() = Some(Login {
                token,
                renew_at: began + ttl / 2,
                expires_at: began + ttl,
            });
        }
        Ok(token)
    }
}

/// Removes the user and password of a proxy from each address, so that no error shows them. Returns them as headers.
pub(super) fn take_users(http: &reqwest::Client, endpoints: &mut [String]) -> HashMap<String, HeaderValue> {
    let take = |endpoint: &mut String| {
        // reqwest moves them from the address of a request to its header.
        let mut request = http.get(endpoint.as_str()).build().ok()?;
        let basic = request.headers_mut().remove(AUTHORIZATION)?;
        request.url().as_str().trim_end_matches('/').clone_into(endpoint);
        Some((endpoint.clone(), basic))
    };
    endpoints.iter_mut().filter_map(take).collect()
}
