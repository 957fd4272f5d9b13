<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>test</groupId>
  <artifactId>clients</artifactId>
  <version>1</version>
  <dependencies>
    <!-- The last version that needs no CA. The folder verifying has the latest. -->
    <dependency><groupId>org.mariadb.jdbc</groupId><artifactId>mariadb-java-client</artifactId><version>3.5.11</version></dependency>
  </dependencies>
</project>
