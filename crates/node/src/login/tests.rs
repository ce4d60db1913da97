use futures::{FutureExt, future::join_all};
use quorate_common::env::simulate;
use tokio::time::advance;

use super::*;

const RIGHT: &str = "ok";
const WRONG: &str = "login_failed";
const LIMITED: &str = "overloaded";

/// A member on which only `ann` exists, with the password `secret`. Hashes are cheap.
struct Member {
    logins: Logins,
    hash: String,
}

impl Member {
    fn new() -> Member {
        simulate(Some(1));
        Member { logins: Logins::default(), hash: hash_password("secret").expect("a hash") }
    }

    async fn login(&self, user: &str, password: &str, source: LoginOrigin) -> &'static str {
        self.login_as(false, user, password, source).await
    }

    /// Takes all turns, so that no hash starts.
    async fn hold_turns(&self) -> impl Sized {
        let lane = self.logins.lane("", LoginOrigin::default());
        join_all((0..self.logins.queue().max).map(|_| self.logins.turns.next(lane))).await
    }

    async fn login_as(
        &self,
        is_identified: bool,
        user: &str,
        password: &str,
        source: LoginOrigin,
    ) -> &'static str {
        let stored_hash = (user == "ann").then_some(&*self.hash);
        let login = Login { user, password: &password.into(), stored_hash, source, is_identified };
        let verified = self.logins.verify(login, Instant::now() + Duration::from_secs(60)).await;
        verified.map_or_else(|error| error.reason(), |()| RIGHT)
    }

    /// Tries different passwords until the limit, and returns how many were examined.
    async fn guess(&self, user: &str, source: LoginOrigin) -> usize {
        let mut count = 0;
        while self.login(user, &format!("guess {}", rand::random::<u64>()), source).await == WRONG {
            count += 1;
        }
        count
    }
}

fn from(address: &str, connection: u64) -> LoginOrigin {
    LoginOrigin { address: Some(address.parse().expect("an address")), connection }
}

#[test]
fn a_hash_is_salted_and_names_its_cost() {
    let [hash, again] = ["pässword"; 2].map(|password| hash_password(password).expect("a hash"));
    assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$") && hash != again, "{hash}");
    assert!(password::verify("pässword", Some(&hash)));
    assert!(!password::verify("password", Some(&hash)) && !password::verify("", Some("damaged")));
    assert!(hash_password("").is_err() && hash_password(&"x".repeat(PASSWORD_BYTES_MAX + 1)).is_err());
}

#[tokio::test(start_paused = true)]
async fn guesses_are_limited_alike_for_known_and_unknown_users() {
    let (member, source) = (Member::new(), from("192.0.2.1", 1));
    assert_eq!([member.guess("ann", source).await, member.guess("eve", source).await], [10, 10]);
    advance(Duration::from_secs(5)).await;
    assert_eq!([member.guess("ann", source).await, member.guess("eve", source).await], [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_stranger_locks_out_neither_another_address_nor_a_running_client() {
    let (member, running) = (Member::new(), from("192.0.2.1", 1));
    assert_eq!(member.login("ann", "secret", running).await, RIGHT);
    member.guess("ann", from("192.0.2.1", 2)).await;
    assert_eq!(member.login("ann", "secret", running).await, RIGHT);
    assert_eq!(member.login("ann", "secret", from("192.0.2.2", 3)).await, RIGHT);
    assert_eq!(member.login("ann", "secret", from("192.0.2.1", 4)).await, LIMITED, "it could be a guess");
    assert_eq!(member.login_as(true, "ann", "secret", from("192.0.2.1", 4)).await, RIGHT, "it has a token");
}

#[tokio::test(start_paused = true)]
async fn an_address_is_limited_across_users_and_an_ipv6_network_is_one_address() {
    let member = Member::new();
    let mut examined = 0;
    for number in 0..20 {
        examined +=
            member.guess(&format!("user {number}"), from(&format!("2001:db8::{number}"), number)).await;
    }
    assert_eq!(examined, 100);
    assert_eq!(member.guess("root", from("2001:db8::1", 1)).await, 10, "root can still try");
    assert_eq!(member.login("ann", "secret", from("2001:db8:0:1::1", 99)).await, RIGHT);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_password_needs_no_hash_and_is_one_guess() {
    let (member, source) = (Member::new(), from("192.0.2.1", 1));
    assert_eq!(member.login("ann", "old", source).await, WRONG);
    assert_eq!(member.login("ann", "secret", source).await, RIGHT);
    let _no_hashes = member.hold_turns().await;
    for connection in 2..200 {
        assert_eq!(member.login("ann", "old", from("192.0.2.1", connection)).await, WRONG);
        assert_eq!(member.login("ann", "secret", from("192.0.2.1", connection)).await, RIGHT);
    }
    assert_eq!(member.login("ann", "new", source).await, late().reason(), "it needs a hash");
}

#[tokio::test(start_paused = true)]
async fn concurrent_guesses_count_before_they_are_examined() {
    let member = Member::new();
    let held = member.hold_turns().await;
    let guesses: Vec<_> = (0..50).map(|number| format!("guess {number}")).collect();
    let guesses = join_all(guesses.iter().map(|guess| member.login("ann", guess, from("192.0.2.1", 1))));
    let clients = join_all((2..50).map(|number| member.login("ann", "secret", from("192.0.2.2", number))));
    let (guesses, clients, ()) = tokio::join!(biased; guesses, clients, async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        drop(held);
    });
    assert_eq!(guesses.iter().filter(|result| **result == WRONG).count(), 10);
    assert_eq!(clients, [RIGHT; 48], "many clients of one user can start at once");
}

#[tokio::test(start_paused = true)]
async fn a_new_password_voids_the_verdict_on_the_old_one() {
    let (mut member, source) = (Member::new(), from("192.0.2.1", 1));
    assert_eq!(member.login("ann", "secret", source).await, RIGHT);
    assert_eq!(member.login("ann", "new", source).await, WRONG);
    member.hash = hash_password("new").expect("a hash");
    assert_eq!(member.login("ann", "secret", source).await, WRONG);
    assert_eq!(member.login("ann", "new", source).await, RIGHT);
}

#[tokio::test(start_paused = true)]
async fn a_user_who_fills_the_queue_delays_another_at_the_same_address_by_one_hash() {
    let (member, source) = (Member::new(), from("192.0.2.1", 1));
    let (held, lane) = (member.hold_turns().await, member.logins.lane("eve", source));
    let hash = || Box::pin(member.logins.hash("x".into(), lane, Instant::now() + Duration::from_secs(60)));
    let mut flood: Vec<_> = (0..HASHES_WAITING_MAX).map(|_| hash()).collect();
    assert!(flood.iter_mut().all(|hash| hash.now_or_never().is_none()));
    assert_eq!(hash().await.expect_err("the queue is full").reason(), LIMITED);

    let mut login = Box::pin(member.login("ann", "secret", source));
    assert_eq!((&mut login).now_or_never(), None);
    drop(held);
    flood.remove(0).await.expect("a hash");
    assert_eq!(login.await, RIGHT);
}
