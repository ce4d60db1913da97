use super::{
    known::{EXPIRY_MARGIN_MS, KNOWN_MAX},
    *,
};

const KEY: SigningKey = SigningKey([7; SigningKey::BYTES]);
const OTHER_KEY: SigningKey = SigningKey([8; SigningKey::BYTES]);

fn token(user: &str, expires_ms: u64) -> Vec<u8> {
    let expiry = Expiry::Sliding;
    Claims { revision: 12, expires_ms, password_version: 5, user: user.into(), expiry }.sign(&KEY).into()
}

fn at(now_ms: u64) -> Conditions<'static> {
    Conditions { key: Some(&KEY), now_ms, ttl_ms: 1000, outlives_key: true }
}

#[test]
fn a_token_names_its_user_until_it_expires() {
    let (tokens, token) = (Tokens::default(), token("ann.é", 1000));
    assert_eq!(revision_of(&token), Some(12));
    // The second round finds the token among the known ones.
    for _ in 0..2 {
        assert!(tokens.verify(&token, at(1000)).is_none());
        assert_eq!(tokens.verify(&token, at(999)).unwrap().caller, Caller::user("ann.é", Some(5)));
    }
}

#[test]
fn only_a_known_token_outlives_its_key_and_only_if_the_log_format_allows() {
    let later = Conditions { key: Some(&OTHER_KEY), ..at(0) };
    for outlives_key in [false, true] {
        let tokens = Tokens::default();
        tokens.verify(&token("ann", 1000), Conditions { outlives_key, ..at(0) }).unwrap();
        assert_eq!(tokens.verify(&token("ann", 1000), later).is_some(), outlives_key);
        assert!(tokens.verify(&token("root", 1000), later).is_none());
    }
}

#[test]
fn a_changed_or_shortened_token_is_invalid_and_so_is_one_that_lasts_too_long() {
    let (tokens, valid) = (Tokens::default(), token("ann", 1000));
    for position in 0..valid.len() {
        let mut changed = valid.clone();
        changed[position] ^= 1;
        assert!(tokens.verify(&changed, at(0)).is_none(), "byte {position}");
        assert!(tokens.verify(&valid[..position], at(0)).is_none(), "{position} bytes");
    }
    assert!(tokens.verify(&token("ann", 1001 + EXPIRY_MARGIN_MS), at(0)).is_none());
}

#[test]
fn a_token_lasts_during_a_call_and_for_its_time_to_live_afterwards() {
    let (tokens, token) = (Tokens::default(), token("ann", 1000));
    let known = tokens.verify(&token, at(0)).unwrap();
    known.begin_call();
    assert!(tokens.verify(&token, at(5000)).is_some());
    known.end_call(6000);
    assert!(tokens.verify(&token, at(5999)).is_some() && tokens.verify(&token, at(6000)).is_none());
}

#[test]
fn a_flood_of_logins_pushes_out_only_the_tokens_of_its_own_user() {
    let tokens = Tokens::default();
    for user in ["ann", "eve"] {
        let known = tokens.verify(&token(user, 1000), at(0)).unwrap();
        known.begin_call();
        known.end_call(3000);
    }
    for number in 0..KNOWN_MAX as u64 {
        tokens.verify(&token("eve", 4000 + number), at(2000)).unwrap();
    }
    assert_eq!(
        ["ann", "eve"].map(|user| tokens.verify(&token(user, 1000), at(2000)).is_some()),
        [true, false]
    );
}
