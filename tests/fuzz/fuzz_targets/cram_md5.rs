//! Fuzzes the answers to CRAM-MD5 challenges. Only the right one counts.
#![no_main]

use auth::{Account, Accounts, fuzzing};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&[u8], &[u8], &str)| {
    let (challenge, answer, name) = input;
    let account = Account::new(name, "secret");
    let right = fuzzing::answer(&account, challenge);
    let accounts: Accounts = [account].into_iter().collect();
    assert_eq!(fuzzing::answered(&accounts, challenge, &right).as_deref(), Some(name));
    // The digits may be capitals.
    if let Some(proven) = fuzzing::answered(&accounts, challenge, answer) {
        assert!(proven == name && answer.eq_ignore_ascii_case(&right));
    }
});
