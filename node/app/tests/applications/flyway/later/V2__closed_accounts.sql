ALTER TABLE account RENAME COLUMN name TO owner;
ALTER TABLE account ADD closed BOOLEAN NOT NULL DEFAULT FALSE;
CREATE INDEX account_owner ON account (owner);
UPDATE account SET closed = TRUE WHERE owner = 'eve';
