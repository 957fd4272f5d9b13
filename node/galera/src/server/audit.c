// An audit plugin. It shows the manager what MariaDB never passes to its provider:
//
// 1. `SET` and `SET STATEMENT` of a variable that changes the result of DDL: see unreplicated/ddl/settings.rs.
// 2. `ALTER` that is not replicated, and the `DROP` in `CREATE OR REPLACE TABLE … SELECT`: see unreplicated/ddl/local.rs.
// 3. `DELETE HISTORY`, whose rows other members may not find: see unreplicated/ddl/history.rs.
// 4. The position from which a consumer wants to read the binary log: see consumers.c.
//
// It also gives an error to two things that a member cannot do: `wsrep_OSU_method = RSU`, and XA from an import's source.
//
// It uses only the server's interface for plugins.

#include "library.h"

// The parts of plugin.h and plugin_audit.h that are used here.

enum { GENERAL = 0, TABLE = 15 };
// A command is one request of a client. It can have several statements, and these can run others.
enum { STATEMENT_LOGGED = 0, ERROR_RAISED = 1, COMMAND_SUCCEEDED = 2, STATEMENT_ENDED = 3, WARNING_RAISED = 4 };
enum { TABLE_LOCKED = 0, TABLE_DROPPED = 2, TABLE_ALTERED = 4 };
enum { CREATE_TABLE = 1, ALTER_TABLE = 3, DELETE = 7, SET_OPTION = 31, RENAME_TABLE = 61 };
enum { ALTER_PROCEDURE = 90, ALTER_FUNCTION = 91, XA_START = 103, XA_END = 104 };
enum { TRUNCATED_VALUE = 1292 };
typedef struct { unsigned kind; int error; void *session_and_user[3]; const char *message; unsigned message_length; } GeneralEvent;
typedef struct { unsigned kind; void *session_and_account[8]; Buffer database, table; } TableEvent;
typedef struct { int version; void *release; void (*notify)(Session *, unsigned, const void *); unsigned long classes; } Audit;
typedef struct {
    int type;
    const Audit *audit;
    const char *name, *author, *description;
    int license;
    int (*init)(void *), (*deinit)(void *);
    unsigned version;
    void *status_variables, *system_variables;
    const char *version_text;
    unsigned maturity;
} Plugin;

int thd_key_create(int *), thd_setspecific(Session *, int, void *);
void *thd_getspecific(Session *, int);
bool wsrep_on(Session *);
int strncasecmp(const char *, const char *, size_t);

// The names in settings.rs. Other `SET` statements cost no question.
static const char *const SETTINGS[] = {
    "block_encryption_mode", "default_regex_flags", "default_week_format", "div_precision_increment",
    "innodb_compression_default", "innodb_default_encryption_key_id", "innodb_ft_enable_stopword",
    "innodb_ft_user_stopword_table", "max_sort_length", "old_mode", "old_passwords",
};
// Drivers put this one into a `SET STATEMENT` before each query.
static const char TIME_LIMIT[] = "max_statement_time";

// The keys of a session's `has_settings` and `is_enclosed`. The server clears them when it resets the session.
static int settings_key, enclosed_key;
static bool is_loaded;
// The place of the text with the outermost `SET STATEMENT`. It is only compared, never read.
static _Thread_local Buffer enclosing;
// The table that this thread's statement has dropped, and has not replaced yet.
static _Thread_local struct {
    Session *session;
    const void *statement;
    char database[NAME_BYTES], table[NAME_BYTES];
    uint64_t optional_renames;
} dropped;
// Counts statements such as `RENAME TABLE IF EXISTS`. They succeed also on a member that has dropped the table.
static _Atomic uint64_t optional_renames;
// This thread's `DELETE` has been checked. The server reports a lock for each partition.
static _Thread_local bool is_delete_checked;
// The XA transaction that this thread replicates. Its filter can leave out all tables.
static _Thread_local enum { NO_XA, EMPTY_XA, WRITING_XA } xa;

bool has_settings(Session *session) {
    return is_loaded && thd_getspecific(session, settings_key);
}

bool is_enclosed(Session *session) {
    return is_loaded && thd_getspecific(session, enclosed_key);
}

// The first offset of `word` in any case, or the text's length. `word` is in lower case.
static size_t find(const Buffer *text, const char *word) {
    const char *bytes = text->bytes;
    for (size_t at = 0, length = strlen(word); at + length <= text->length; at++)
        if ((bytes[at] | ' ') == *word && !strncasecmp(bytes + at, word, length)) return at;
    return text->length;
}

static bool contains(const Buffer *text, const char *word) {
    return find(text, word) < text->length;
}

static bool names_setting(const Buffer *statement) {
    for (size_t index = 0; index < sizeof SETTINGS / sizeof *SETTINGS; index++)
        if (contains(statement, SETTINGS[index])) return true;
    return false;
}

static void report_set(Session *session) {
    if (!names_setting(thd_query_string(session)) && !contains(thd_query_string(session), TIME_LIMIT)) return;

    Client client = client_of(session);
    Buffer parts[] = {{&client, sizeof client}, *thd_query_string(session)};
    is_acknowledged(SET, &(Position){0}, parts, 2);
    thd_setspecific(session, settings_key, &settings_key);
}

// The server does not report the beginning of every statement. So a session is enclosed for the rest of its command.
static void check_enclosing(Session *session) {
    const Buffer *text = thd_query_string(session);
    if (!contains(text, "statement") || !names_setting(text) || is_enclosed(session)) return;

    Buffer answer = ask(ENCLOSES, &(Position){0}, text, 1);
    if (!answer.bytes || answer.length) {
        enclosing = *text;
        thd_setspecific(session, enclosed_key, &enclosed_key);
    }
    free((void *)answer.bytes);
}

static void end_enclosing(Session *session) {
    if (is_enclosed(session)) thd_setspecific(session, enclosed_key, NULL);
}

// provider.rs limits this variable to TOI. The server would only warn, and DDL that is meant for one member would reach all.
static void refuse_other_method(const GeneralEvent *event) {
    Buffer message = {event->message, event->message_length};
    if (find(&message, "wsrep_osu_method") < find(&message, "'"))
        refuse("wsrep_OSU_method must be TOI, because RSU would leave members with different tables. "
               "Run the statement once with TOI, and it changes all members");
}

// The server would crash at `XA PREPARE`. This stops the replica before it. import/replica.rs recognizes the statement.
static void end_xa(Session *session) {
    if (xa == WRITING_XA && wsrep_on(session)) refuse("Galera cannot apply an XA transaction");
    xa = NO_XA;
}

// A plugin cannot end a statement that has begun. The manager does that with `KILL QUERY`, and the first error is the client's.
static void ask_for_refusal(Question question, const Buffer *parts, size_t count) {
    Buffer refusal = ask(question, &(Position){0}, parts, count);
    if (refusal.length) refuse(refusal.bytes);
    free((void *)refusal.bytes);
}

static void check_local(Session *session, bool is_routine) {
    Client client = client_of(session);
    Buffer parts[] = {{&client, sizeof client}, *thd_query_string(session), {&is_routine, sizeof is_routine}};
    ask_for_refusal(LOCAL, parts, 3);
}

static void check_delete(Session *session, const TableEvent *event) {
    const Buffer *text = thd_query_string(session);
    size_t verb = find(text, "delete");
    Buffer rest = {(const char *)text->bytes + verb, text->length - verb};
    rest.length = find(&rest, "from");
    if (!contains(&rest, "history")) return;

    is_delete_checked = true;
    Client client = client_of(session);
    Buffer parts[] = {{&client, sizeof client}, *text, event->database, event->table};
    ask_for_refusal(HISTORY, parts, 4);
}

static void copy_name(char to[NAME_BYTES], Buffer name) {
    size_t length = name.length < NAME_BYTES ? name.length : 0;
    memcpy(to, name.bytes, length);
    to[length] = 0;
}

static void note_dropped(Session *session, const TableEvent *event) {
    if (!dropped.session) {
        dropped.optional_renames = optional_renames;
        begin_local_change();
    }
    dropped.session = session;
    dropped.statement = thd_query_string(session)->bytes;
    copy_name(dropped.database, event->database);
    copy_name(dropped.table, event->table);
}

static void forget_dropped(void) {
    dropped.session = NULL;
    end_local_change();
}

static bool has_state(const char *state) {
    return dropped.session && !strcmp(wsrep_thd_transaction_state_str(dropped.session), state);
}

// The statement has failed, and holds no locks anymore.
static void drop_everywhere(void) {
    Buffer parts[] = {{dropped.database, strlen(dropped.database)}, {dropped.table, strlen(dropped.table)}};
    if (!is_acknowledged(DROPPED, &(Position){0}, parts, 2) || dropped.optional_renames != optional_renames)
        stop_server("only this member has dropped a table, so it needs a full copy");
    forget_dropped();
}

// The client has no answer yet.
void end_transaction(void) {
    if (has_state("ordered_commit")) forget_dropped();
    if (has_state("aborted")) drop_everywhere();
}

static void count_rename(Session *session, int command) {
    if (command != RENAME_TABLE && command != ALTER_TABLE) return;
    const Buffer *text = thd_query_string(session);
    if (contains(text, "rename") && contains(text, "exists")) optional_renames = optional_renames + 1;
}

// A client's statement is logged before it runs. That of another member or of an import's source is logged afterwards.
static void statement_logged(Session *session, int command) {
    check_enclosing(session);
    count_rename(session, command);
    if (command == XA_START) xa = EMPTY_XA;
    if (command == XA_END) end_xa(session);
}

static void statement_ended(Session *session, int command, bool has_failed) {
    const void *statement = thd_query_string(session)->bytes;
    is_delete_checked = false;
    count_rename(session, command);
    if (has_failed && (uintptr_t)statement - (uintptr_t)enclosing.bytes < enclosing.length) end_enclosing(session);
    if (command == SET_OPTION && !has_failed) report_set(session);
    if (!dropped.session) return;

    // Without autocommit, a statement that fails early ends no transaction. The state can be that of the last one.
    bool is_over = has_state("executing") || has_state("aborted") || has_state("committed");
    if (has_failed && dropped.statement == statement && is_over) drop_everywhere();
    // After a conflict, the server can commit by a replay.
    if (has_state("committed")) forget_dropped();
}

static void table_used(Session *session, int command, const TableEvent *event) {
    bool is_system_table = event->database.length == 5 && !strncasecmp(event->database.bytes, "mysql", 5);
    bool locks_rows = event->kind == TABLE_LOCKED && !is_system_table;
    if (locks_rows && xa == EMPTY_XA) xa = WRITING_XA;

    bool alters_routine = event->kind == TABLE_LOCKED && (command == ALTER_PROCEDURE || command == ALTER_FUNCTION);
    bool alters = alters_routine || event->kind == TABLE_ALTERED;
    bool replaces = event->kind == TABLE_DROPPED && command == CREATE_TABLE;
    bool deletes = locks_rows && command == DELETE && !is_delete_checked;
    // A session is not local while it runs a replicated statement.
    if (!(alters || replaces || deletes) || !wsrep_on(session) || !wsrep_thd_is_local(session)) return;
    if (alters) check_local(session, alters_routine);
    if (replaces) note_dropped(session, event);
    if (deletes) check_delete(session, event);
}

static void command_succeeded(Session *session, int command) {
    end_enclosing(session);
    if (command == SET_OPTION && contains(thd_query_string(session), "slave_connect_state")) place_consumer(session);
}

static void notify(Session *session, unsigned class, const void *event) {
    if (!session) return;
    int command = thd_sql_command(session);
    if (class == TABLE) {
        table_used(session, command, event);
        return;
    }

    const GeneralEvent *general = event;
    // Earlier versions of the server report a warning as an error.
    bool is_raised = general->kind == WARNING_RAISED || general->kind == ERROR_RAISED;
    if (is_raised && general->error == TRUNCATED_VALUE) refuse_other_method(general);
    if (general->kind == STATEMENT_LOGGED) statement_logged(session, command);
    if (general->kind == STATEMENT_ENDED) statement_ended(session, command, general->error);
    if (general->kind == COMMAND_SUCCEEDED) command_succeeded(session, command);
}

static int init(void *plugin) {
    is_loaded = !thd_key_create(&settings_key) && !thd_key_create(&enclosed_key);
    return !is_loaded;
}

// The server refuses a minor version below its own. trial.rs tests whether the events still fit.
enum { AUDIT_PLUGIN = 5, AUDIT_VERSION = 0x03ff, PLUGIN_VERSION = 0x010f, LICENSE_BSD = 2, STABLE = 5 };
static const Audit AUDIT = {.version = AUDIT_VERSION, .notify = notify, .classes = 1 << GENERAL | 1 << TABLE};

int _maria_plugin_interface_version_ = PLUGIN_VERSION, _maria_sizeof_struct_st_plugin_ = sizeof(Plugin);
Plugin _maria_plugin_declarations_[2] = {{
    .type = AUDIT_PLUGIN, .audit = &AUDIT, .name = "quartet", .author = "Quartet", .description = "Keeps members equal after DDL",
    .license = LICENSE_BSD, .init = init, .version = 0x0100, .version_text = "1.0", .maturity = STABLE,
}};
