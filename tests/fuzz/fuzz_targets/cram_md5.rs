//! Fuzzes responses to CRAM-MD5 challenges (RFC 2195). Only the correct response may authenticate.
#![cfg_attr(fuzzing, no_main)]

use mesos_auth::Account;
use mesos_auth::Accounts;
use mesos_auth::fuzzing;
use mesos_fuzz::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let parts: Vec<_> = input.splitn(3, |byte| *byte == 0xff).collect();
    let [name, challenge, answer] = parts[..] else { return };
    let Ok(name) = std::str::from_utf8(name) else { return };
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
