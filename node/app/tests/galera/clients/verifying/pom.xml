<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>test</groupId>
  <artifactId>clients</artifactId>
  <version>1</version>
  <dependencies>
    <!-- Version 4 requires TLS with a trusted certificate by default. -->
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId><version>4.0.0</version></dependency>
  </dependencies>
</project>
