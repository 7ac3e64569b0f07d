package pykraft;

import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Writes the controller's lines where the site's settings send them. */
final class SiteLog {
    private final Log4j log4j = Log4j.inUse();

    /**
     * Writes a line under Kafka's logger, if it has one. If the site has settings for pykraft's logger, these apply, and
     * the appenders of Kafka's logger get the line too.
     */
    void write(String ownLogger, String kafkaLogger, String pythonLevel, String message) {
        String level = pythonLevel.replace("WARNING", "WARN").replace("CRITICAL", "ERROR");
        if (kafkaLogger != null && !isConfigured(ownLogger)) {
            log(kafkaLogger, level, message);
            return;
        }
        log(ownLogger, level, message);
        if (kafkaLogger != null && isEnabled(ownLogger, level) && isEnabled(kafkaLogger, level)) {
            copyToKafkasAppenders(ownLogger, kafkaLogger, level, message);
        }
    }

    private boolean isConfigured(String logger) {
        try {
            return log4j.isConfigured(logger);
        } catch (ReflectiveOperationException notLog4j) {
            return false;
        }
    }

    private void copyToKafkasAppenders(String ownLogger, String kafkaLogger, String level, String message) {
        try {
            List<Object> appenders = log4j.appenders(kafkaLogger);
            appenders.removeAll(log4j.appenders(ownLogger));
            for (Object appender : appenders) {
                log4j.append(appender, kafkaLogger, level, message);
            }
        } catch (ReflectiveOperationException error) {
            LoggerFactory.getLogger("pykraft").warn("A line did not reach the appenders of {}", kafkaLogger, error);
        }
    }

    private static boolean isEnabled(String name, String level) {
        Logger logger = LoggerFactory.getLogger(name);
        switch (level) {
            case "DEBUG":
                return logger.isDebugEnabled();
            case "INFO":
                return logger.isInfoEnabled();
            case "WARN":
                return logger.isWarnEnabled();
            default:
                return logger.isErrorEnabled();
        }
    }

    private static void log(String name, String level, String message) {
        Logger logger = LoggerFactory.getLogger(name);
        switch (level) {
            case "DEBUG":
                logger.debug(message);
                break;
            case "INFO":
                logger.info(message);
                break;
            case "WARN":
                logger.warn(message);
                break;
            default:
                logger.error(message);
        }
    }
}
