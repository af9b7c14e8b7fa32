//! Each new leader, and each new claim of a lock, has a higher token than all before. Nothing excuses a lower one.

use super::Court;
use crate::history::{Fact, TokenKind};

/// A token that a program has received.
struct Grant<'a> {
    at: u64,
    token: u64,
    /// `None` once the process has ended.
    holder: Option<&'a str>,
}

impl Court<'_> {
    pub(super) fn growing_tokens(&mut self) {
        self.tokens_grow(TokenKind::Leader, "leader");
        self.tokens_grow(TokenKind::Claim, "claim");
    }

    fn tokens_grow(&mut self, wanted: TokenKind, name: &str) {
        let mut grants: Vec<Grant> = Vec::new();
        for &(at, ref fact) in &self.history.0 {
            match *fact {
                Fact::Down(ref node) => {
                    for grant in &mut grants {
                        grant.holder.take_if(|it| it == node);
                    }
                }
                Fact::Token {
                    kind,
                    ref node,
                    began,
                    token,
                } if kind == wanted => {
                    let earlier = grants.iter().filter(|it| it.at <= began);
                    // A leader may start its work again under the same lease.
                    let is_same = |it: &Grant| {
                        kind == TokenKind::Leader && it.token == token && it.holder == Some(node)
                    };
                    if let Some(highest) = earlier.max_by_key(|it| it.token)
                        && token <= highest.token
                        && !is_same(highest)
                    {
                        let detail = format!(
                            "{node} got the token {token} at {at}, after {} at {}",
                            highest.token, highest.at
                        );
                        let damage = self.damage(highest.at..at);
                        self.find(&["growing-tokens", name, damage], detail);
                        // Later tokens would repeat this finding under the names of later events.
                        grants.clear();
                    }
                    let holder = Some(node.as_str());
                    grants.push(Grant { at, token, holder });
                }
                _ => {}
            }
        }
    }
}
