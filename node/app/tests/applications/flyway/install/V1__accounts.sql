CREATE TABLE account (id INT PRIMARY KEY, name VARCHAR(40) NOT NULL, balance INT NOT NULL);
INSERT INTO account VALUES (1, 'ada', 10), (2, 'bob', 20), (3, 'eve', 30);
