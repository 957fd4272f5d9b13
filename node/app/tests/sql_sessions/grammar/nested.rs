//! Statements that combine tables in subqueries, WITH queries, views, temporary tables and code.

use super::Grammar;

impl Grammar<'_> {
    /// A read. In a template, `#` and `@` are two tables, and `?` and `!` conditions on their aliases `a` and `b`.
    pub(super) fn nested(&mut self) -> String {
        let template = self.dice.pick(&[
            "SELECT a.k, (SELECT count(*) FROM @ b WHERE b.v = a.v AND !) FROM # a WHERE ?",
            "SELECT a.k, b.s FROM # a, LATERAL (SELECT s FROM @ b WHERE b.v >= a.v AND ! ORDER BY s LIMIT 1) b WHERE ?",
            "SELECT a.k, b.k FROM # a LEFT JOIN @ b ON b.v = a.u AND ! WHERE ?",
            "SELECT a.k, b.k FROM # a LEFT JOIN @ b ON b.v = a.u AND ? WHERE !",
            "SELECT a.k, b.k FROM # a RIGHT JOIN @ b ON b.v = a.u AND ! WHERE a.u = 1 OR a.u IS NULL",
            "SELECT a.k, b.k FROM # a FULL JOIN @ b ON b.v = a.v AND ? WHERE !",
            "SELECT a.k, b.k, c.k FROM # a JOIN (@ b LEFT JOIN # c ON c.u = b.u AND b.u = 2) ON b.u = a.u WHERE a.u = 2",
            "SELECT v, a.s, b.m FROM # a LEFT JOIN @ b USING (v) WHERE v > 1 AND ?",
            "SELECT a.k, a.s, a.n, count(b.k) FROM # a LEFT JOIN @ b ON b.v = a.v WHERE ? GROUP BY a.k",
            "SELECT to_json(a)::jsonb - 'seen' - 'x' - 'y' FROM # a WHERE ? AND EXISTS (SELECT * FROM @ b WHERE !)",
            "SELECT string_agg(s, ',' ORDER BY s), percentile_disc(0.5) WITHIN GROUP (ORDER BY v) FROM # a WHERE ?",
            "SELECT s, m, count(DISTINCT v) FROM # a WHERE ? GROUP BY CUBE (s, m)",
            "SELECT k, sum(v) OVER w, count(*) OVER w FROM # a WHERE ? WINDOW w AS (PARTITION BY m ORDER BY u)",
            "SELECT count(*), min(v) FROM (SELECT v FROM # a WHERE ? ORDER BY v DESC LIMIT 2 OFFSET 1) d",
            "WITH RECURSIVE r AS (SELECT v FROM # a WHERE ? UNION SELECT b.u FROM r JOIN @ b USING (v)) SELECT * FROM r",
            "SELECT t.s, t.total, a.k FROM totals t JOIN # a ON a.s = t.s WHERE ?",
        ]);
        let text = self.filled(template);
        self.labelled("nested select", text)
    }

    /// A write that is restricted to one key, or reads other rows.
    pub(super) fn nested_write(&mut self) -> String {
        let template = self.dice.pick(&[
            "MERGE INTO # a USING (SELECT 2 AS v) b ON a.k = & WHEN MATCHED THEN UPDATE SET v = b.v",
            "MERGE INTO # a USING (SELECT) b ON a.k = & WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT (k) VALUES (&)",
            "WITH gone AS (DELETE FROM # a WHERE k = & RETURNING v) INSERT INTO audit SELECT 'gone', v FROM gone RETURNING v",
            "WITH gone AS (DELETE FROM # a WHERE k = & RETURNING v) INSERT INTO audit SELECT 'gone', v FROM gone",
            "WITH old AS (DELETE FROM # a WHERE k = & RETURNING k, v) INSERT INTO # (k, u) SELECT k, NULL FROM old RETURNING k",
            "INSERT INTO # (k, v) VALUES (&, (SELECT count(*) FROM @ b WHERE !)) ON CONFLICT DO NOTHING RETURNING v",
            "INSERT INTO # (k, s) SELECT k, s || 'x' FROM # a WHERE ? ORDER BY 1, 2 ON CONFLICT DO NOTHING",
            "INSERT INTO audit SELECT s, v FROM # a WHERE ?",
            "UPDATE # a SET v = (SELECT count(*) FROM @ b WHERE b.s = a.s AND !) WHERE ? RETURNING k, v",
            "UPDATE # a SET k = k, s = 'a' WHERE (k, v) = (&, 1)",
            "DELETE FROM # a WHERE ? AND NOT EXISTS (SELECT FROM @ b WHERE b.v = a.v AND !)",
            "DO $$BEGIN UPDATE plain SET v = v + 1; RAISE NOTICE 'has rows: %', FOUND; END$$",
            "CALL noted(3)",
        ]);
        self.statement.fails_in_any_order = true;
        let text = self.filled(template);
        self.labelled("nested write", text)
    }

    /// The statements of one step.
    pub(super) fn with_temporary_table(&mut self) -> Vec<String> {
        let create = self.dice.pick(&[
            "CREATE TEMP TABLE staged AS SELECT k, v FROM # a WHERE ?",
            "SELECT k, v INTO TEMP staged FROM # a WHERE ?",
            "CREATE TEMP TABLE staged (LIKE #)",
        ]);
        let work = self.dice.pick(&[
            "SELECT a.k, staged.k FROM # a JOIN staged USING (v)",
            "INSERT INTO staged (k, v) SELECT k, u FROM # a WHERE ? RETURNING k",
            "INSERT INTO # (k, v) SELECT k, 1 FROM staged ON CONFLICT DO NOTHING",
            "CREATE INDEX ON staged (v)",
        ]);
        let all = self.filled(&[create, work, "DROP TABLE IF EXISTS staged"].join(";;"));
        all.split(";;").map(str::to_owned).collect()
    }

    /// `&` is a key of the first table.
    fn filled(&mut self, template: &str) -> String {
        let (first, second) = (self.table(), self.table());
        let mut condition = |sign, qualifier: &str, table| {
            self.scope = vec![(qualifier.into(), table)];
            if template.contains(sign) { format!("({})", self.condition(1)) } else { String::new() }
        };
        let (on_first, on_second) = (condition('?', "a.", first), condition('!', "b.", second));
        let key = self.literal(first.key_kind());
        let part = |sign: char| match sign {
            '#' => first.name.clone(),
            '@' => second.name.clone(),
            '?' => on_first.clone(),
            '!' => on_second.clone(),
            '&' => key.clone(),
            other => other.into(),
        };
        template.chars().map(part).collect()
    }
}
