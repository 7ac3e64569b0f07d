package pykraft;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.List;
import java.util.Map;
import org.slf4j.LoggerFactory;

/** The site's Log4j configuration. Kafka 3 has Log4j 1 and Kafka 4 has Log4j 2, so one jar needs reflection. */
abstract class Log4j {
    static Log4j inUse() {
        String binding = LoggerFactory.getILoggerFactory().getClass().getName();
        return binding.startsWith("org.apache.logging.") ? new Version2() : new Version1();
    }

    /** Returns whether the logger, or an ancestor other than the root, has settings of its own. */
    final boolean isConfigured(String name) throws ReflectiveOperationException {
        return !configuredLoggers(name).isEmpty();
    }

    /** Returns the appenders that get the logger's lines, apart from those of the root logger. */
    final List<Object> appenders(String name) throws ReflectiveOperationException {
        List<Object> appenders = new ArrayList<>();
        for (Object logger : configuredLoggers(name)) {
            appenders.addAll(ownAppenders(logger));
            if (!isAdditive(logger)) {
                break;
            }
        }
        return appenders;
    }

    abstract void append(Object appender, String name, String level, String message) throws ReflectiveOperationException;

    abstract List<Object> configuredLoggers(String name) throws ReflectiveOperationException;

    abstract List<?> ownAppenders(Object logger) throws ReflectiveOperationException;

    abstract boolean isAdditive(Object logger) throws ReflectiveOperationException;

    private static Object get(Object target, String getter) throws ReflectiveOperationException {
        return target.getClass().getMethod(getter).invoke(target);
    }

    private static Method method(String owner, String name, Class<?> parameter) throws ReflectiveOperationException {
        return Class.forName(owner).getMethod(name, parameter);
    }

    private static final class Version1 extends Log4j {
        private static final String PACKAGE = "org.apache.log4j.";

        @Override
        List<Object> configuredLoggers(String name) throws ReflectiveOperationException {
            List<Object> loggers = new ArrayList<>();
            for (Object logger = logger(name); get(logger, "getParent") != null; logger = get(logger, "getParent")) {
                if (get(logger, "getLevel") != null || !ownAppenders(logger).isEmpty() || !isAdditive(logger)) {
                    loggers.add(logger);
                }
            }
            return loggers;
        }

        @Override
        List<?> ownAppenders(Object logger) throws ReflectiveOperationException {
            return Collections.list((Enumeration<?>) get(logger, "getAllAppenders"));
        }

        @Override
        boolean isAdditive(Object logger) throws ReflectiveOperationException {
            return (Boolean) get(logger, "getAdditivity");
        }

        @Override
        void append(Object appender, String name, String level, String message) throws ReflectiveOperationException {
            Class<?> category = Class.forName(PACKAGE + "Category");
            Class<?> priority = Class.forName(PACKAGE + "Priority");
            Object eventLevel = method(PACKAGE + "Level", "toLevel", String.class).invoke(null, level);
            Object event = Class.forName(PACKAGE + "spi.LoggingEvent")
                .getConstructor(String.class, category, priority, Object.class, Throwable.class)
                .newInstance(getClass().getName(), logger(name), eventLevel, message, null);
            method(PACKAGE + "Appender", "doAppend", event.getClass()).invoke(appender, event);
        }

        private static Object logger(String name) throws ReflectiveOperationException {
            return method(PACKAGE + "Logger", "getLogger", String.class).invoke(null, name);
        }
    }

    private static final class Version2 extends Log4j {
        private static final String PACKAGE = "org.apache.logging.log4j.";

        @Override
        List<Object> configuredLoggers(String name) throws ReflectiveOperationException {
            List<Object> loggers = new ArrayList<>();
            Object nearest = get(method(PACKAGE + "LogManager", "getLogger", String.class).invoke(null, name), "get");
            for (Object logger = nearest; get(logger, "getParent") != null; logger = get(logger, "getParent")) {
                loggers.add(logger);
            }
            return loggers;
        }

        @Override
        List<?> ownAppenders(Object logger) throws ReflectiveOperationException {
            return new ArrayList<>(((Map<?, ?>) get(logger, "getAppenders")).values());
        }

        @Override
        boolean isAdditive(Object logger) throws ReflectiveOperationException {
            return (Boolean) get(logger, "isAdditive");
        }

        @Override
        void append(Object appender, String name, String level, String message) throws ReflectiveOperationException {
            Object eventLevel = method(PACKAGE + "Level", "toLevel", String.class).invoke(null, level);
            Object text = Class.forName(PACKAGE + "message.SimpleMessage").getConstructor(String.class).newInstance(message);
            Object builder = Class.forName(PACKAGE + "core.impl.Log4jLogEvent").getMethod("newBuilder").invoke(null);
            builder.getClass().getMethod("setLoggerName", String.class).invoke(builder, name);
            builder.getClass().getMethod("setLevel", eventLevel.getClass()).invoke(builder, eventLevel);
            builder.getClass().getMethod("setMessage", Class.forName(PACKAGE + "message.Message")).invoke(builder, text);
            // An AppenderControl applies the appender's filters.
            Class<?> appenderType = Class.forName(PACKAGE + "core.Appender");
            Object control = Class.forName(PACKAGE + "core.config.AppenderControl")
                .getConstructor(appenderType, eventLevel.getClass(), Class.forName(PACKAGE + "core.Filter"))
                .newInstance(appender, null, null);
            control.getClass().getMethod("callAppender", Class.forName(PACKAGE + "core.LogEvent"))
                .invoke(control, get(builder, "build"));
        }
    }
}
