// Lets the manager correct the position at which a consumer reads the binary log: see unreplicated/consumers.rs.
//
// A consumer stores its GTIDs in @slave_connect_state, and then asks for the log. In between, the server's SQL service
// for plugins runs statements in that session.

#include "library.h"

// The parts of service_sql.h that are used here.

typedef struct Connection Connection;
typedef struct Rows Rows;
typedef struct {
    Connection *(*init)(Connection *), *(*connect_local)(Connection *);
    void *before_query[3];
    int (*query)(Connection *, const char *, unsigned long);
    void *after_query[2];
    Rows *(*store_result)(Connection *);
    void (*free_result)(Rows *);
    char **(*fetch_row)(Rows *);
    void (*close)(Connection *);
} SqlService;

// The version of the service. The server replaces it by the service when it loads the plugin.
const SqlService *sql_service = (void *)0x0100;

// There is no row if the service uses another session.
static const char READ_POSITION[] = "SET STATEMENT wsrep_sync_wait = 0 FOR "
                                    "SELECT BINARY @slave_connect_state FROM DUAL WHERE CONNECTION_ID() = %lu LIMIT 1";

// `statement` has a place for the session's ID.
static bool run(Connection *connection, const char *statement, Session *session) {
    char text[256];
    int length = snprintf(text, sizeof text, statement, thd_get_thread_id(session));
    return !sql_service->query(connection, text, length);
}

// The manager answers with a statement, or with nothing if the position stays.
static bool correct(Connection *connection, const char *position) {
    Buffer answer = ask(FOLLOW, &(Position){0}, &(Buffer){position, strlen(position)}, 1);
    bool is_correct = answer.bytes && (!answer.length || !sql_service->query(connection, answer.bytes, answer.length));
    free((void *)answer.bytes);
    return is_correct;
}

void place_consumer(Session *session) {
    Connection *connection = sql_service->init(NULL);
    if (!connection || !sql_service->connect_local(connection)) stop_server("there is no memory for a connection");

    Rows *rows = run(connection, READ_POSITION, session) ? sql_service->store_result(connection) : NULL;
    char **row = rows ? sql_service->fetch_row(rows) : NULL;
    bool may_read = row && (!row[0] || correct(connection, row[0]));
    if (rows) sql_service->free_result(rows);

    // It will connect again.
    if (!may_read) run(connection, "KILL CONNECTION %lu", session);
    sql_service->close(connection);
}
