CREATE OR REPLACE VIEW open_account AS SELECT id, owner, balance FROM account WHERE NOT closed;
