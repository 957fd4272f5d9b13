import java.util.stream.IntStream;
import org.springframework.batch.core.job.builder.JobBuilder;
import org.springframework.batch.core.job.parameters.JobParameters;
import org.springframework.batch.core.launch.JobOperator;
import org.springframework.batch.core.repository.*;
import org.springframework.batch.core.step.builder.StepBuilder;
import org.springframework.batch.infrastructure.item.support.ListItemReader;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.PlatformTransactionManager;

/** Spring Boot creates the schema of Spring Batch. A job fails, and is restarted after a migration. */
@EnableAutoConfiguration
public class Payments {
    public static void main(String[] arguments) throws Exception {
        // Spring looks there for the class of this source file.
        Thread.currentThread().setContextClassLoader(Payments.class.getClassLoader());
        var url = "--spring.datasource.url=" + System.getenv("JDBC_URL");

        try (var context = SpringApplication.run(Payments.class, url, "--spring.batch.jdbc.initialize-schema=always")) {
            var sql = context.getBean(JdbcTemplate.class);
            var repository = context.getBean(JobRepository.class);
            var operator = context.getBean(JobOperator.class);
            var transactions = context.getBean(PlatformTransactionManager.class);

            var create = new StepBuilder("create", repository).tasklet((contribution, chunk) -> {
                sql.execute("CREATE TABLE payment (id INT PRIMARY KEY)");
                return null;
            }, transactions).build();
            var load = new StepBuilder("load", repository).<Integer, Integer>chunk(10)
                .transactionManager(transactions)
                .reader(new ListItemReader<>(IntStream.rangeClosed(1, 50).boxed().toList()))
                .writer(chunk -> chunk.forEach(id -> sql.update("INSERT INTO payment VALUES (?)", id)))
                .build();
            var price = new StepBuilder("price", repository).tasklet((contribution, chunk) -> {
                sql.update("UPDATE payment SET amount = id * 2");
                return null;
            }, transactions).build();
            var job = new JobBuilder("payments", repository).start(create).next(load).next(price).build();

            var first = operator.start(job, new JobParameters()).getStatus();
            sql.execute("ALTER TABLE payment ADD amount INT");
            var second = operator.start(job, new JobParameters()).getStatus();

            var steps = sql.queryForList("SELECT STEP_NAME FROM BATCH_STEP_EXECUTION ORDER BY STEP_EXECUTION_ID", String.class);
            var total = sql.queryForObject("SELECT sum(amount) FROM payment", Long.class);
            System.out.println("result: " + first + " " + second + " " + steps + " " + total);
        }
    }
}
