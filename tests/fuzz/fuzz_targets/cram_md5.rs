//! Fuzzes responses to CRAM-MD5 challenges (RFC 2195). Only the correct response may authenticate.
#![no_main]

use mesos_auth::Account;
use mesos_auth::Accounts;
use mesos_auth::fuzzing;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&[u8], &[u8], &str)| {
    let (challenge, answer, name) = input;
    let account = Account::new(name, "secret");
    let right = fuzzing::answer(&account, challenge);
    let accounts: Accounts = [account].into_iter().collect();
    assert_eq!(fuzzing::answered(&accounts, challenge, &right).as_deref(), Some(name));
    // The hex digest may be upper case.
    if let Some(proven) = fuzzing::answered(&accounts, challenge, answer) {
        assert!(proven == name);
        assert!(answer.eq_ignore_ascii_case(&right));
    }
});
